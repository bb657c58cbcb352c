"""Writes the types, bounds and generics of rustdoc's JSON as Rust, with absolute public paths."""

from collections.abc import Iterable
from dataclasses import dataclass, replace

from .interface import Crate, Interface, Json, tagged

# rustdoc gives the module that defines an item, which is often private. An item of the standard library is assumed to
# be public in its top-level module, and any other at the root of its crate. These modules are the exceptions.
PUBLIC_MODULES = {
    "amq_protocol::protocol": "amq_protocol::protocol",
    "amq_protocol::protocol::queue": "amq_protocol::protocol::queue",
    "core::sync::atomic": "std::sync::atomic",
    "lapin::message": "lapin::message",
    "rustls_pki_types::pem": "rustls_pki_types::pem",
    "serde_core::de": "serde_core::de",
    "tokio::io": "tokio::io",
    "tokio::net": "tokio::net",
    "tokio::runtime::task": "tokio::task",
    "tokio::sync::mpsc::error": "tokio::sync::mpsc::error",
}


class NoPublicPath(Exception):
    """A signature mentions an item that code outside the workspace cannot name."""


@dataclass(frozen=True)
class Generics:
    """The generic parameters and the `where` predicates of an item."""

    lifetimes: tuple[str, ...] = ()
    parameters: tuple[str, ...] = ()
    predicates: tuple[str, ...] = ()

    def __add__(self, other: "Generics") -> "Generics":
        return Generics(
            self.lifetimes + other.lifetimes, self.parameters + other.parameters, self.predicates + other.predicates
        )

    @property
    def names(self) -> list[str]:
        """The names of the type and const parameters."""
        return [parameter.removeprefix("const ").split(":")[0] for parameter in self.parameters]

    @property
    def declaration(self) -> str:
        return angle([*self.lifetimes, *self.parameters])

    @property
    def arguments(self) -> str:
        return angle([*self.lifetimes, *self.names])

    @property
    def turbofish(self) -> str:
        return f"::{angle(self.names)}" if self.names else ""

    @property
    def where(self) -> str:
        return f"where {', '.join(self.predicates)}" if self.predicates else ""


def angle(parts: Iterable[str]) -> str:
    text = ", ".join(parts)
    return f"<{text}>" if text else ""


@dataclass(frozen=True)
class Syntax:
    """Writes the JSON of one crate.

    `Self` becomes `self_type`, and an elided lifetime becomes `elided`. With `infers`, a type without a public path
    becomes `_`.
    """

    interface: Interface
    crate: Crate
    self_type: str = "Self"
    elided: str = "'_"
    infers: bool = False

    def type(self, json: Json) -> str:
        kind, inner = tagged(json)
        match kind:
            case "resolved_path":
                try:
                    return self.path(inner)
                except NoPublicPath:
                    if self.infers:
                        return "_"
                    raise
            case "generic":
                return self.self_type if inner == "Self" else str(inner)
            case "primitive":
                return "!" if inner == "never" else str(inner)
            case "tuple":
                return "(" + "".join(f"{self.type(part)}, " for part in inner) + ")"
            case "slice":
                return f"[{self.type(inner)}]"
            case "array":
                return f"[{self.type(inner['type'])}; {inner['len']}]"
            case "borrowed_ref":
                mutable = "mut " if inner["is_mutable"] else ""
                return f"&{self.lifetime(inner['lifetime'])} {mutable}{self.type(inner['type'])}"
            case "raw_pointer":
                return f"*{'mut' if inner['is_mutable'] else 'const'} {self.type(inner['type'])}"
            case "impl_trait":
                return f"(impl {self.bounds(inner)})"
            case "dyn_trait":
                parts = [self._binder(part) + self.path(part["trait"]) for part in inner["traits"]]
                if inner["lifetime"]:
                    parts.append(self.lifetime(inner["lifetime"]))
                return f"(dyn {' + '.join(parts)})"
            case "function_pointer":
                inputs = [parameter_type for _, parameter_type in inner["sig"]["inputs"]]
                return f"{self._binder(inner)}fn{self._call(inputs, inner['sig']['output'])}"
            case "qualified_path":
                owner = self.type(inner["self_type"])
                if inner["trait"] and inner["trait"]["path"]:
                    owner = f"<{owner} as {self.path(inner['trait'])}>"
                return f"{owner}::{inner['name']}{self._arguments(inner['args'])}"
        raise SystemExit(f"cannot write a type of the kind `{kind}`: add it to {__file__}")

    def lifetime(self, name: str | None) -> str:
        return self.elided if name is None or name == "'_" else name

    def path(self, json: Json, constraints: Iterable[str] = ()) -> str:
        return self._public_path(json) + self._arguments(json["args"], constraints)

    def bounds(self, bounds: list[Json]) -> str:
        return " + ".join(self._bound(bound) for bound in bounds)

    def generics(self, json: Json) -> Generics:
        """Converts generics. All bounds become predicates, and `impl Trait` parameters are left out."""
        lifetimes: list[str] = []
        parameters: list[str] = []
        predicates: list[str] = []
        for parameter in json["params"]:
            name = parameter["name"]
            kind, inner = tagged(parameter["kind"])
            if kind == "lifetime" and name != "'_":
                lifetimes.append(name)
                predicates += [f"{name}: {shorter}" for shorter in inner["outlives"]]
            elif kind == "const":
                parameters.append(f"const {name}: {self.type(inner['type'])}")
            elif kind == "type" and not inner["is_synthetic"]:
                parameters.append(name)
                predicates += [f"{name}: {self._bound(bound)}" for bound in inner["bounds"]]
        for predicate in json["where_predicates"]:
            kind, inner = tagged(predicate)
            if kind == "lifetime_predicate":
                predicates += [f"{inner['lifetime']}: {shorter}" for shorter in inner["outlives"]]
            else:
                predicates.append(f"{self._binder(inner)}{self.type(inner['type'])}: {self.bounds(inner['bounds'])}")
        return Generics(tuple(lifetimes), tuple(parameters), tuple(predicates))

    def _public_path(self, json: Json) -> str:
        item = self.interface.resolve(self.crate, json["id"])
        if item in self.interface.main_paths:
            return self.interface.main_paths[item]
        entry = self.crate.paths.get(json["id"])
        if entry is None or entry["path"][0] in self.interface.crates:
            raise NoPublicPath(json["path"])
        *modules, name = entry["path"]
        for length in range(len(modules), 0, -1):
            if public := PUBLIC_MODULES.get("::".join(modules[:length])):
                return f"{public}::{name}"
        if modules[0] in ("std", "core", "alloc"):
            return f"std::{modules[1]}::{name}"
        return f"{modules[0]}::{name}"

    def _arguments(self, json: Json, constraints: Iterable[str] = ()) -> str:
        if json is None:
            return angle(constraints)
        kind, inner = tagged(json)
        if kind == "parenthesized":
            return self._call(inner["inputs"], inner["output"])
        own = [*map(self._argument, inner["args"]), *map(self._constraint, inner["constraints"])]
        return angle([*own, *constraints])

    def _argument(self, json: Json) -> str:
        kind, inner = tagged(json)
        if kind == "lifetime":
            return self.lifetime(inner)
        return self.type(inner) if kind == "type" else str(inner["expr"])

    def _constraint(self, json: Json) -> str:
        kind, inner = tagged(json["binding"])
        name = json["name"] + self._arguments(json["args"])
        return f"{name} = {self._argument(inner)}" if kind == "equality" else f"{name}: {self.bounds(inner)}"

    def _bound(self, json: Json) -> str:
        kind, inner = tagged(json)
        if kind == "outlives":
            return self.lifetime(inner)
        if kind == "use":
            captured = (tagged(capture)[1] for capture in inner)
            return f"use<{', '.join(self.lifetime(name) for name in captured)}>"
        return self._binder(inner) + ("?" if inner["modifier"] == "maybe" else "") + self.path(inner["trait"])

    def _call(self, inputs: list[Json], output: Json) -> str:
        """Writes `(A, B) -> C`, which has its own scope of elided lifetimes."""
        scope = replace(self, elided="'_")
        return f"({', '.join(map(scope.type, inputs))})" + (f" -> {scope.type(output)}" if output else "")

    def _binder(self, json: Json) -> str:
        names = [parameter["name"] for parameter in json["generic_params"]]
        return f"for{angle(names)} " if names else ""
