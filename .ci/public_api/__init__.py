"""Checks the public Rust interface against .ci/public-api.txt, and against the last release.

The file lists each public item. A crate is internal unless the file has its name. An item that is missing or that the
file does not declare fails the first check.

The second check is that each item of the last release still exists, with the same signature.

cargo-semver-checks cannot do this: it follows no re-export across crates, and compares no parameter types. This tool
reads rustdoc's JSON of the release, generates Rust code that uses each item by each of its public paths, and compiles
that code against the working tree.

It does not check:
- hidden items, and those that only an internal crate or a module named `internal` exports;
- the values of constants, enum discriminants, the order of fields and variants, or any behaviour;
- the arguments of macros, and new bounds on the associated types of a trait;
- whether the result of an `async fn` or an `impl Trait` is `Send`, unless the signature says so;
- types without a public path, their members, and the results of functions that mention them (see `--skipped`);
- a crate with fewer features than the workspace enables, or on another platform.
"""
