"""Checks that the libraries still have the public Rust API of each release in `released`. Exits with 1 if not."""

import argparse
import json
import lzma
import os
import subprocess
import sys
import tempfile
from pathlib import Path

import facts

HERE = Path(__file__).resolve().parent


def inspect(released: set[str]) -> tuple[set[str], list[str]]:
    """The facts of the working tree, and the compiler's errors for a program that imports all released paths."""
    with tempfile.TemporaryDirectory() as name:
        scratch = Path(name)
        for path in sorted(fact.split()[0] for fact in released if fact.endswith(" importable")):
            with (scratch / f"{path.split('::')[0]}.rs").open("a") as imports:
                imports.write(f"use ::{path} as _;\n")
        command = ["cargo", "test", "--workspace", "--locked", "--doc", "--quiet"]
        environment = os.environ | {"API_DIR": name, "RUSTDOC": str(HERE / "rustdoc")}
        if subprocess.run(command, cwd=HERE.parents[1], env=environment, check=False).returncode:
            sys.exit("the API was not checked, because the libraries do not compile")
        documents = {file.stem: json.loads(file.read_text()) for file in scratch.glob("*.json")}
        errors = [line for file in scratch.glob("*.errors") for line in file.read_text().splitlines()]
        return facts.of_workspace(documents), errors


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--record", metavar="COMMIT", help="record the working tree as this release")
    record = parser.parse_args().record
    files = HERE.glob("released/*.xz")
    released = {fact for file in files for fact in lzma.decompress(file.read_bytes()).decode().splitlines()}
    if not released and not record:
        sys.exit(f"{HERE}/released has no release: restore it from git")
    present, errors = inspect(released)
    added = sorted(present - released)
    for fact in sorted(released - present):
        errors.append(f"- {fact}")
        errors.extend(f"+ {new}" for new in added if new.split()[:2] == fact.split()[:2])
    if errors:
        sys.exit("\n".join([*errors, "the released Rust API has changed: see CONTRIBUTING.md#compatibility"]))
    if record:
        with lzma.open(HERE / "released" / f"{record}.xz", "xt") as listing:
            listing.writelines(f"{fact}\n" for fact in sorted(present))
    print(f"the released Rust API is intact: {len(released)} facts hold, {len(added)} are new")


main()
