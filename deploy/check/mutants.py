"""Checks the checks: each mutant is a text with one mistake, and the check named beside it must report that mistake.

Reports each mutant that was accepted, or that can't be made any more.
"""

from typing import Callable, NamedTuple

from calls import as_called
from created import as_created
from deletion import recoverable
from documents import (
    AGENT, AGENT_PREVIOUS, AGENT_PRUNE, BUCKET, MAIN, OPERATOR, OUTPUTS, PERMISSIONS, STACK, VARIABLES, said,
)
from lint import linted
from policies import as_in_stack, sound
from terraform import as_in_terraform

S3, EC2 = "agent/aws/src/s3/mod.rs", "agent/aws/src/aws/ec2.rs"


class Mutant(NamedTuple):
    """`old` becomes `new`, once; `check` must then say `word`."""

    check: Callable
    path: str
    old: str
    new: str
    word: str


MUTANTS = [
    Mutant(linted, STACK, "BillingMode: PAY_PER_REQUEST", "BillingMode: FREE", "FREE"),
    Mutant(linted, STACK, "!Ref NoncurrentDays", "!Ref NoSuchThing", "NoSuchThing"),
    Mutant(sound, AGENT, '"arn:aws:s3:::${Bucket}/${Prefix}/*"', '"*"', "all resources"),
    Mutant(sound, AGENT, '"s3:GetObject"', '"s3:Get*"', "wildcard"),
    Mutant(sound, AGENT, '"dynamodb:Query"', '"dynamodb:CreateTable"', "CreateTable"),
    Mutant(sound, AGENT, '"ListAndTellAbsentFromForbidden"', '"ReadAndWriteObjects"', "its own"),
    Mutant(sound, OPERATOR, '"PruneSnapshots"', '"Prune snapshots"', "not alphanumeric"),
    Mutant(sound, OPERATOR, '"PruneSnapshots"', '"ReadAndWriteObjects"', "its own"),
    Mutant(
        sound, AGENT, '"Action": "s3:ListBucket",',
        '"Action": "s3:ListBucket", "Condition": {"StringLike": {"s3:prefix": "${Prefix}/*"}},', "403",
    ),
    Mutant(sound, OPERATOR, '"Action": "s3:DeleteObject"', '"NotAction": "s3:x", "Action": "s3:DeleteObject"', "all but"),
    Mutant(sound, PERMISSIONS, "ConditionCheckItem", "ConditionCheck", "not named"),
    Mutant(sound, AGENT, '"Effect": "Allow",', '"Effect": "Allow"', "no JSON"),
    Mutant(as_in_stack, AGENT, "${Prefix}", "${Folder}", "Folder"),
    Mutant(as_in_stack, STACK, "\nResources:\n", "\nResources\n", "mend the YAML"),
    Mutant(as_in_stack, STACK, "!Sub s3.${AWS::Region}.amazonaws.com", "!GetAtt Bucket.Arn", "Fn::GetAtt"),
    Mutant(as_in_stack, STACK, "s3:AbortMultipartUpload]", "s3:DeleteObject]", "AgentPolicy"),
    Mutant(as_in_stack, STACK, ":s3:::${Bucket}/${Prefix}/*", ":s3:::${Bucket}/*", "AgentPolicy"),
    Mutant(as_in_stack, STACK, "kms:Decrypt", "kms:Encrypt", "AgentKeyPolicy"),
    Mutant(as_in_stack, STACK, "    Condition: HasKey\n", "", "KmsKeyArn is empty"),
    Mutant(as_in_stack, STACK, "    Condition: HasPrevious\n", "", "PreviousPrefix is empty"),
    Mutant(as_in_stack, STACK, "${PreviousPrefix}/*", "${Prefix}/*", "AgentPreviousPolicy"),
    Mutant(as_in_stack, STACK, 'aws:SecureTransport: "false"', 'aws:SecureTransport: "true"', "BucketPolicy"),
    Mutant(as_in_stack, STACK, "Service: ec2.amazonaws.com", 'AWS: "*"', "NodeRole"),
    Mutant(as_in_stack, OPERATOR, ', "dynamodb:DescribeTable"', "", "OperatorPolicy"),
    Mutant(as_called, S3, ".list_objects_v2()", ".list_object_versions()", "list_object_versions"),
    Mutant(as_called, EC2, "Action=DescribeInstances", "Action=StopInstances", "StopInstances"),
    Mutant(as_called, AGENT, '"dynamodb:ConditionCheckItem"', '"dynamodb:PutItem"', "ConditionCheckItem"),
    Mutant(as_called, AGENT, '"s3:GetObject", ', '"s3:GetObject", "s3:DeleteObject", ', "never called"),
    Mutant(as_called, AGENT, "${Prefix}/*", "*", "clusters/other"),
    Mutant(as_called, OPERATOR, "/*/inc/*/snap/*", "/*", "votes/0.json"),
    Mutant(as_called, AGENT_PRUNE, "/*/inc/*/snap/*", "/*", "lock.json"),
    Mutant(as_called, AGENT_PRUNE, "/inc/*/snap/*", "/inc/*", "plan/"),
    Mutant(as_called, AGENT_PREVIOUS, "/*/rebuilt/*", "/*", "lost/requorum/cluster.json"),
    Mutant(as_in_stack, AGENT_PRUNE, "/data/*", "/data/*.db", "AgentPrunePolicy"),
    Mutant(recoverable, AGENT_PRUNE, "/data/*", "/data/*.db", "delete statement"),
    Mutant(recoverable, AGENT_PRUNE, '"s3:DeleteObject"', '"s3:DeleteObjectVersion"', "destroy versions"),
    Mutant(recoverable, AGENT, "s3:GetLifecycle", "s3:PutLifecycle", "destroy versions"),
    Mutant(recoverable, STACK, "Action: s3:DeleteObject", "Action: s3:deleteobject*", "destroy versions"),
    Mutant(recoverable, STACK, "Status: Enabled\n      Ownership", "Status: Suspended\n      Ownership", "unversioned"),
    Mutant(recoverable, STACK, "${Prefix}/snapshot.db", "${Prefix}/snapshot", "snapshot-0a1b.db"),
    Mutant(recoverable, STACK, "${Prefix}/snapshot.db", "${Prefix}/", "cluster.json"),
    Mutant(recoverable, STACK, "${Prefix}/snapshot.db", "snapshot.db", "of snapshot.db"),
    Mutant(recoverable, STACK, "NoncurrentDays: 1\n", "NoncurrentDays: 2\n", "of snapshot.db"),
    Mutant(recoverable, STACK, "ExpiredObjectDeleteMarker: true", "ExpirationInDays: 90", "current objects"),
    Mutant(recoverable, STACK, '            ObjectSizeGreaterThan: "1"\n', "", "overlap"),
    Mutant(as_created, STACK, "${Prefix}/snapshot.db", "${Prefix}/snapshot.", "scope"),
    Mutant(as_created, STACK, "Status: Enabled\n      Ownership", "Status: Suspended\n      Ownership", "versioning"),
    Mutant(as_created, STACK, "BlockPublicPolicy: true", "BlockPublicPolicy: false", "public access"),
    Mutant(as_created, STACK, "BucketOwnerEnforced", "ObjectWriter", "ownership"),
    Mutant(as_created, STACK, '"aws:kms", AES256', '"aws:kms", "aws:kms"', "encryption"),
    Mutant(as_created, STACK, "DaysAfterInitiation: 3", "DaysAfterInitiation: 300", "parts of an upload"),
    Mutant(as_created, STACK, "NoncurrentDays: !Ref NoncurrentDays", "NoncurrentDays: 3650", "noncurrent versions"),
    Mutant(as_created, STACK, "            ExpiredObjectDeleteMarker: true\n", "", "delete markers"),
    Mutant(as_created, STACK, "- Id: incomplete-uploads", "- Id: incomplete-uploads\n            Prefix: x", "scope"),
    Mutant(as_created, STACK, "AttributeName: sk\n          KeyType", "AttributeName: pk\n          KeyType", "keys"),
    Mutant(as_created, STACK, "PointInTimeRecoveryEnabled: true", "PointInTimeRecoveryEnabled: false", "recovery"),
    Mutant(as_created, STACK, "DeletionProtectionEnabled: true", "DeletionProtectionEnabled: false", "protection"),
    Mutant(as_created, STACK, "BillingMode: PAY_PER_REQUEST", "BillingMode: PROVISIONED", "billing"),
    Mutant(as_created, STACK, "Value: !Ref AgentPolicy", "Value: !Ref NodeRole", "role's policies"),
    Mutant(as_created, STACK, "[s3:GetObject, s3:PutObject", "[s3:GetObject, s3:DeleteObject", "role's policies"),
    Mutant(
        as_created, STACK, "      PolicyDocument: # deploy/iam/operator.json",
        "      Roles: [!Ref NodeRole]\n      PolicyDocument: # deploy/iam/operator.json", "have the operators",
    ),
    Mutant(as_created, STACK, "  Table:\n    Type", "  Locks:\n    Type", "put it back"),
    Mutant(as_created, STACK, "Value: !Ref OperatorPolicy", "Value: !Ref NodeRole", "one managed policy"),
    Mutant(as_created, BUCKET, '"false"', '"true"', "bucket's policy"),
    Mutant(as_in_terraform, MAIN, 'status = "Enabled"\n  }\n}', 'status = "Suspended"\n  }\n}', "Versioning"),
    Mutant(as_in_terraform, MAIN, "block_public_acls       = true", "block_public_acls       = false", "BlockPublicAcls"),
    Mutant(as_in_terraform, MAIN, "    filter {}\n", '    filter {\n      prefix = "x"\n    }\n', "no counterpart"),
    Mutant(as_in_terraform, MAIN, "noncurrent_days = var.noncurrent_days", "noncurrent_days = 7", "NoncurrentDays"),
    Mutant(as_in_terraform, MAIN, 'range_key                   = "sk"', 'range_key                   = "row"', "KeySchema"),
    Mutant(as_in_terraform, MAIN, "    enabled = true\n", "    enabled = false\n", "PointInTime"),
    Mutant(as_in_terraform, MAIN, "  point_in_time_recovery {\n    enabled = true\n  }\n", "", "PointInTime"),
    Mutant(as_in_terraform, MAIN, "  deletion_protection_enabled = true\n", "", "DeletionProtection"),
    Mutant(as_in_terraform, MAIN, "prevent_destroy = true", "prevent_destroy = false", "DeletionPolicy"),
    Mutant(
        as_in_terraform, MAIN, '  hash_key  ', '  replica {\n    region_name = "x"\n  }\n  hash_key  ', "replica",
    ),
    Mutant(as_in_terraform, MAIN, "aws_iam_policy.node.arn", "aws_iam_policy.operator.arn", "policy_arn"),
    Mutant(as_in_terraform, MAIN, "iam/agent.json", "iam/operator.json", "AgentPolicy"),
    Mutant(as_in_terraform, MAIN, '"" ? 0 : 1', '"" ? 1 : 0', "AgentKeyPolicy"),
    Mutant(as_in_terraform, MAIN, '? "AES256" : "aws:kms"', '? "aws:kms" : "aws:kms"', "SSEAlgorithm"),
    Mutant(as_in_terraform, MAIN, "= var.prefix\n", '= "x"\n', "AgentPolicy"),
    Mutant(as_in_terraform, MAIN, "never planned or applied", "planned", "never applied"),
    Mutant(as_in_terraform, MAIN, "  lifecycle {", "  lifecycle = {{", "can't parse"),
    Mutant(as_in_terraform, MAIN, "${var.prefix}/snapshot.db", "${var.prefix}/snapshot", "Rules.2.Prefix"),
    Mutant(as_in_terraform, MAIN, "noncurrent_days = 1", "noncurrent_days = 7", "Rules.2.Noncurrent"),
    Mutant(as_in_terraform, MAIN, "expired_object_delete_marker = true", "days = 90", "expiration.0.days"),
    Mutant(as_in_terraform, MAIN, "iam/agent-prune.json", "iam/operator.json", "AgentPrunePolicy"),
    Mutant(as_in_terraform, VARIABLES, "default     = 7", "default     = 70", "noncurrent_days"),
    Mutant(as_in_terraform, OUTPUTS, 'output "lock_table"', 'output "table"', "lock_table"),
    Mutant(as_in_terraform, STACK, "    UpdateReplacePolicy: Retain\n", "", "UpdateReplacePolicy"),
    Mutant(as_in_terraform, STACK, "DeletionPolicy: RetainExceptOnCreate", "DeletionPolicy: Retain", "DeletionPolicy"),
    Mutant(as_in_terraform, MAIN, "= var.previous_prefix\n", "= var.prefix\n", "AgentPreviousPolicy"),
]


def survivors(texts):
    """Mutants that were not refused, or not for the reason that they are wrong."""
    problems = []
    for mutant in MUTANTS:
        name = f"the mutant of {mutant.path} with `{mutant.new or 'nothing'}` for `{mutant.old}`"
        if mutant.old not in texts[mutant.path]:
            problems.append(f"deploy/check/mutants.py: {name} can't be made any more; mend or drop it")
            continue
        changed = texts | {mutant.path: texts[mutant.path].replace(mutant.old, mutant.new, 1)}
        heard = said(mutant.check, changed)
        if not any(mutant.word in problem for problem in heard):
            problems.append(f"deploy/check/{mutant.check.__module__}.py: {name} is not refused ({heard}); sharpen it")
    return problems
