"""Checks each policy in deploy/iam, and compares it with the stack.

Reports each permission that is too wide, missing, or different in the stack. Terraform reads the policies themselves,
which `terraform` checks.
"""

import re

from documents import (
    AGENT, AGENT_KMS, AGENT_PREVIOUS, AGENT_PRUNE, BUCKET, OPERATOR, PERMISSIONS, STACK, TRUST, VARIANTS,
    as_list, parsed, placeholders, policy, resources,
)

ALL = (AGENT, AGENT_KMS, AGENT_PREVIOUS, AGENT_PRUNE, OPERATOR, BUCKET, TRUST)
# Where the stack has each of them.
IN_STACK = {
    AGENT: ("AgentPolicy", "PolicyDocument"),
    AGENT_KMS: ("AgentKeyPolicy", "PolicyDocument"),
    AGENT_PREVIOUS: ("AgentPreviousPolicy", "PolicyDocument"),
    AGENT_PRUNE: ("AgentPrunePolicy", "PolicyDocument"),
    OPERATOR: ("OperatorPolicy", "PolicyDocument"),
    BUCKET: ("BucketPolicy", "PolicyDocument"),
    TRUST: ("NodeRole", "AssumeRolePolicyDocument"),
}
# Those that the stack has only if this parameter is set.
OPTIONAL = {AGENT_KMS: "KmsKeyArn", AGENT_PREVIOUS: "PreviousPrefix"}


def sound(texts):
    """Each document for itself."""
    problems, seen = [], {}
    for path in ALL:
        for statement in parsed(texts, path)["Statement"]:
            sid = statement.get("Sid", "")
            problems += named(path, sid, seen)
            if statement["Effect"] == "Allow":
                problems += narrow(path, sid, statement)
    return problems + listing(texts) + told(texts)


def named(path, sid, seen):
    """A Sid is alphanumeric (IAM) and stands for one effect."""
    problems = []
    if not re.fullmatch(r"[A-Za-z0-9]+", sid):
        problems.append(f"{path}: the Sid `{sid}` is not alphanumeric; give the statement one that is")
    if sid in seen:
        problems.append(f"{path}: the Sid `{sid}` is in {seen[sid]} too; give each statement its own")
    seen[sid] = path
    return problems


def narrow(path, sid, statement):
    """An Allow names its actions and resources."""
    actions = as_list(statement["Action"])
    only_describes = all(action.startswith("ec2:Describe") for action in actions)
    problems = []
    if "*" in as_list(statement.get("Resource", [])) and not only_describes:
        problems.append(f"{path}: {sid} allows all resources; name them (only ec2:Describe* can't)")
    if any("*" in action for action in actions) and not only_describes:
        problems.append(f"{path}: {sid} allows actions by a wildcard; name them")
    if "NotAction" in statement or "NotResource" in statement:
        problems.append(f"{path}: {sid} allows all but something; name what it allows")
    if path != OPERATOR and "dynamodb:CreateTable" in actions:
        problems.append(f"{path}: {sid} allows CreateTable; that belongs into {OPERATOR}")
    return problems


def listing(texts):
    """S3 answers 404 for a missing key only to whoever may list the bucket. Whether a GetObject meets a condition on
    `s3:prefix`, AWS does not say."""
    for statement in parsed(texts, AGENT)["Statement"]:
        if "s3:ListBucket" in as_list(statement["Action"]) and "Condition" not in statement:
            return []
    return [f"{AGENT}: ListBucket is not granted without a condition, and S3 may answer 403 for a missing key; grant it so"]


def told(texts):
    """docs/reference/aws.md names all actions that are granted."""
    problems = []
    for path in (AGENT, AGENT_KMS, AGENT_PREVIOUS, AGENT_PRUNE, OPERATOR):
        for statement in parsed(texts, path)["Statement"]:
            for action in as_list(statement["Action"]):
                if not re.search(rf"\b{action.split(':')[1]}\b", texts[PERMISSIONS]):
                    problems.append(f"{PERMISSIONS}: {action} of {path} is not named; put it into the table of permissions")
    return problems


def as_in_stack(texts):
    """The stack grants what the documents say, with each optional parameter and without."""
    problems = []
    for settings in VARIANTS:
        made = resources(texts, settings)
        names = placeholders(settings, "@Bucket", "@Table")
        for path, (resource, attribute) in IN_STACK.items():
            if path in OPTIONAL and not settings[OPTIONAL[path]]:
                if resource in made:
                    problems.append(f"{STACK}: {resource} is made although {OPTIONAL[path]} is empty; give it a condition")
                continue
            granted = made.get(resource, {}).get("Properties", {}).get(attribute)
            if granted != policy(texts, path, names):
                problems.append(f"{STACK}: {resource} does not grant what {path} says; make them equal")
    return sorted(set(problems))
