"""Checks the stack with cfn-lint: errors and warnings.

Its informational messages are left out. They ask for other partitions than `aws` (docs/reference/aws.md says what to change
there) and for metadata.
"""

from cfnlint.api import lint
from documents import STACK


def linted(texts):
    found = lint(texts[STACK])
    return [f"{STACK}:{match.linenumber}: {match.message} (cfn-lint {match.rule.id}); mend it there" for match in found]
