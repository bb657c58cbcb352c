"""The command line of `.ci/public-api`."""

import argparse
import hashlib
import json
import shlex
import sys
import tempfile
from dataclasses import asdict
from pathlib import Path

from . import __doc__ as description
from . import compiler, declared
from .checks import Check, Generator
from .interface import Interface, Json

RELEASE = "b581b18c"


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(".ci/public-api", None, description, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("packages", nargs="*", metavar="PACKAGE", help="check only these released packages")
    parser.add_argument("--verbose", action="store_true", help="print each failed check, and rustc's whole error")
    parser.add_argument("--skipped", action="store_true", help="only list the items that cannot be checked")
    parser.add_argument("--declared", action="store_true", help="only compare the items with .ci/public-api.txt")
    parser.add_argument("--declare", action="store_true", help="add the new items to that file")
    parser.add_argument("--cache", type=Path, default=Path("target/public-api"), help="where the checks are kept")
    parser.add_argument(
        "--build",
        type=shlex.split,
        default="cargo check --quiet",
        metavar="COMMAND",
        help="the `cargo check` or `cargo clippy` command whose output is reused",
    )
    return parser.parse_args()


def internal_crates(workspace: Path) -> set[str]:
    """Returns the crates that the workspace's list of public items does not name."""
    crates = {package["name"].replace("-", "_") for package in compiler.published_packages(workspace)}
    return crates - declared.read(workspace)


def released_interface(cargo: str, cache: Path) -> Interface:
    folder = cache / "json"
    if not folder.exists():
        compiler.extract(RELEASE, cache / "source")
        compiler.document(cargo, cache / "source", folder)
    return Interface(folder, internal_crates(cache / "source"))


def generated(cargo: str, cache: Path) -> Json:
    """Returns the checks of each crate and the skipped items. They are generated again if this tool changes."""
    sources = b"".join(file.read_bytes() for file in sorted(Path(__file__).parent.glob("*.py")))
    file = cache / f"checks-{hashlib.sha256(sources).hexdigest()[:16]}.json"
    if not file.exists():
        generator = Generator(released_interface(cargo, cache))
        checks = {name: [asdict(check) for check in generator.checks(name)] for name in generator.interface.crates}
        file.write_text(json.dumps({"checks": checks, "skipped": sorted(generator.skipped)}))
    return json.loads(file.read_text())


def check_declared(cargo: str, cache: Path, adds_new_items: bool) -> bool:
    listed = declared.read(Path.cwd())
    with tempfile.TemporaryDirectory(dir=cache) as scratch:
        compiler.document(cargo, Path.cwd(), Path(scratch, "json"))
        found = declared.public_paths(Interface(Path(scratch, "json"), internal_crates(Path.cwd())))
    if adds_new_items:
        listed |= found
        declared.write(listed)

    differences = declared.differences(listed, found)
    for difference in differences:
        print(difference)
    print(f"{len(differences)} differences from the {len(listed)} items of {declared.FILE}")
    if found - listed:
        print("Move each new item into `internal`, or declare it with `.ci/public-api --declare`.")
    return not differences


def main() -> int:
    arguments = parse_arguments()
    cargo = arguments.build[0]
    cache = arguments.cache.resolve() / RELEASE
    cache.mkdir(parents=True, exist_ok=True)
    is_declared = arguments.skipped or arguments.packages or check_declared(cargo, cache, arguments.declare)
    if arguments.declared or arguments.declare:
        return 0 if is_declared else 1

    release = generated(cargo, cache)
    if arguments.skipped:
        print(*release["skipped"], sep="\n")
        return 0

    crates = [name.replace("-", "_") for name in arguments.packages] or list(release["checks"])
    if unknown := set(crates) - set(release["checks"]):
        sys.exit(f"not in the release {RELEASE}: {', '.join(sorted(unknown))}")
    checks = [Check(**check) for crate in crates for check in release["checks"][crate]]
    packages = arguments.packages
    if packages:
        # A released signature may name a crate on which its own crate no longer depends.
        named = {name.replace("_", "-") for name in release["checks"] if any(f"{name}::" in it.code for it in checks)}
        packages += sorted(named - compiler.with_dependencies(packages))
    failures = compiler.failures(checks, compiler.build(arguments.build, packages))
    for failure in failures:
        print(f"{failure.check.subject}\n    {failure.message}")
        if arguments.verbose:
            print(f"    {failure.check.code}\n{failure.rendered}")
    print(f"{len(failures)} of {len(checks)} checks of the release {RELEASE} failed")
    return 1 if failures or not is_declared else 0


if __name__ == "__main__":
    sys.exit(main())
