"""Checks what can remove objects from the bucket: permissions to delete, and lifecycle rules.

Reads the stack and the policies. `terraform` carries the result over to Terraform, whose attributes must be the stack's.
"""

from fnmatch import fnmatchcase
from typing import Any

from documents import AGENT_PRUNE, OPERATOR, STACK, VARIANTS, as_list, parsed, resources

Json = dict[str, Any]

# All that a rule may contain. Anything else could expire or archive current objects, or narrow the rule.
HARMLESS = {
    "Id", "Status", "Prefix", "AbortIncompleteMultipartUpload", "NoncurrentVersionExpiration", "ExpiredObjectDeleteMarker",
}
# S3 refuses overlapping rules in its old format, which can't express this filter. No database is that small.
NEW_FORMAT = ("ObjectSizeGreaterThan", "1")
# Objects below the prefix whose noncurrent versions must last as long as the parameter says.
LONG_LIVED = ("snapshot-0a1b.db", "requorum/cluster.json", "requorum/u1/lock.json", "requorum/u1/inc/3/data/snapshot.db")


def recoverable(texts: dict[str, str]) -> list[str]:
    """Whatever is deleted or overwritten can be brought back for the documented time."""
    problems = prunes_as_operator(texts)
    for path in texts:
        if path.startswith("deploy/iam/"):
            problems += spares_versions(path, parsed(texts, path))
    for settings in VARIANTS:
        made = {name: resource["Properties"] for name, resource in resources(texts, settings).items()}
        is_versioned = made["Bucket"].get("VersioningConfiguration") == {"Status": "Enabled"}
        for name, properties in made.items():
            document = properties.get("PolicyDocument", {"Statement": []})
            problems += spares_versions(f"{STACK}: {name}", document)
            if "@NodeRole" in properties.get("Roles", []) and allowing(document, "s3:DeleteObject") and not is_versioned:
                problems.append(f"{STACK}: {name} lets nodes delete in an unversioned bucket; enable versioning")
        problems += expiries(made["Bucket"]["LifecycleConfiguration"]["Rules"], settings)
    return sorted(set(problems))


def allowing(document: Json, action: str) -> list[Json]:
    """The statements that allow the action. IAM ignores case in actions."""
    return [
        statement
        for statement in document["Statement"]
        if statement["Effect"] == "Allow"
        and any(fnmatchcase(action.lower(), pattern.lower()) for pattern in as_list(statement["Action"]))
    ]


def spares_versions(where: str, document: Json) -> list[str]:
    """Nobody may delete a version, or have S3 do so by changing the bucket."""
    return [
        f"{where} allows {action}, which can destroy versions; take it out"
        for action in ("s3:DeleteObjectVersion", "s3:PutBucketVersioning", "s3:PutLifecycleConfiguration")
        if allowing(document, action)
    ]


def prunes_as_operator(texts: dict[str, str]) -> list[str]:
    """The agents' policy for pruning is the operators' statement for it, and nothing else."""
    agents = [statement | {"Sid": ""} for statement in parsed(texts, AGENT_PRUNE)["Statement"]]
    operators = [statement | {"Sid": ""} for statement in allowing(parsed(texts, OPERATOR), "s3:DeleteObject")]
    return [] if agents == operators else [f"{AGENT_PRUNE}: it is not the delete statement of {OPERATOR}; make them equal"]


def expiries(rules: list[Json], settings: Json) -> list[str]:
    """Only noncurrent versions expire, and only those of `snapshot.db` early."""
    problems = [
        f"{STACK}: the rule {rule['Id']} has {name}, which may affect current objects; take it out"
        for rule in rules
        for name, value in rule.items()
        if name not in HARMLESS and (name, value) != NEW_FORMAT
    ]
    if not any(NEW_FORMAT in rule.items() for rule in rules):
        problems.append(f"{STACK}: S3 may refuse the rules because they overlap; give one {': '.join(NEW_FORMAT)}")
    for name, wanted in ({"snapshot.db": 1} | dict.fromkeys(LONG_LIVED, settings["NoncurrentDays"])).items():
        days = noncurrent_days(rules, f"{settings['Prefix']}/{name}")
        if days != wanted:
            problems.append(f"{STACK}: old versions of {name} expire after {days} days, not {wanted}; mend the rules")
    return problems


def noncurrent_days(rules: list[Json], key: str) -> int | None:
    """When a noncurrent version of the key expires. Of several rules, S3 applies the one that expires it first."""
    matching = [rule for rule in rules if rule["Status"] == "Enabled" and key.startswith(rule.get("Prefix", ""))]
    days: list[int] = [
        rule["NoncurrentVersionExpiration"]["NoncurrentDays"] for rule in matching if "NoncurrentVersionExpiration" in rule
    ]
    return min(days, default=None)
