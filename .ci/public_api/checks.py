"""Generates Rust code that compiles only if a released item is unchanged."""

from collections.abc import Iterator
from dataclasses import dataclass, replace

from .interface import Export, Interface, Item, Json, tagged
from .syntax import Generics, NoPublicPath, Syntax

PRELUDE = "#![allow(warnings)] const fn any<T>() -> T { loop {} }"

# The compiler implements these, and stable code cannot name them.
UNSTABLE_TRAITS = {"Freeze", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin"}


@dataclass(frozen=True)
class Check:
    """One line of Rust, and the name of the item that it uses."""

    subject: str
    code: str


class Generator:
    """Generates the checks of each crate, and records the items that it cannot check."""

    def __init__(self, interface: Interface) -> None:
        self.interface = interface
        self.skipped: set[str] = set()

    def checks(self, crate_name: str) -> Iterator[Check]:
        for export in self.interface.exports:
            if export.crate_name == crate_name:
                yield from self._unless_unnameable(export.path, self._export(export))
        crate = self.interface.crates[crate_name]
        for item in (Item(crate, item_id) for item_id in sorted(crate.index)):
            if item.kind == "impl" and item.json["crate_id"] == 0:
                yield from self._unless_unnameable(f"an impl in {crate_name}", self._impl(item))

    def _unless_unnameable(self, subject: str, checks: Iterator[Check]) -> Iterator[Check]:
        try:
            yield from checks
        except NoPublicPath as error:
            self.skipped.add(f"{subject}: `{error}` has no public path")

    def _export(self, export: Export) -> Iterator[Check]:
        path = export.path
        item = export.item
        yield Check(path, f"use {path} as _;")
        if item is None:
            return
        syntax = Syntax(self.interface, item.crate)
        match item.kind:
            case "function":
                yield from use_function(syntax, item, path, Generics())
            case "constant":
                yield Check(path, f"const _: {syntax.type(item.inner['type'])} = {path};")
            case "static":
                yield Check(path, f"fn check() {{ {has_type(syntax, path, item.inner['type'])} }}")
            case "type_alias":
                generics = syntax.generics(item.inner["generics"])
                yield Check(path, same_type(generics, path + generics.arguments, syntax.type(item.inner["type"])))
            case "struct" | "enum":
                yield from self._data_type(syntax, item, path)
            case "trait":
                yield from self._trait(syntax, item, path)

    def _data_type(self, syntax: Syntax, item: Item, path: str) -> Iterator[Check]:
        generics = syntax.generics(item.inner["generics"])
        own_type = path + generics.arguments
        main_path = self.interface.main_paths[item]
        if path != main_path:
            yield Check(f"{path} is {main_path}", same_type(generics, own_type, main_path + generics.arguments))
            return
        syntax = replace(syntax, self_type=own_type)
        header = f"fn check{generics.declaration}(value: &{own_type}) {generics.where}"
        shapes = {path: item}
        if item.kind == "enum":
            shapes = {f"{path}::{variant.name}": variant for variant in item.children(item.inner["variants"])}
            if not item.is_non_exhaustive and not item.inner["has_stripped_variants"]:
                arms = "".join(f"{name} {{ .. }} => {{}} " for name in shapes)
                yield Check(f"the variants of {path}", f"{header} {{ match *value {{ {arms}}} }}")
        for name, shape in shapes.items():
            yield Check(name, f"{header} {{ if let {pattern(name, shape)} = value {{}} }}")
            for field in fields(shape):
                yield from self._unless_unnameable(f"{name}.{field.name}", field_type(syntax, header, name, field))

    def _impl(self, block: Item) -> Iterator[Check]:
        trait = block.inner["trait"]
        if block.inner["blanket_impl"] or block.inner["is_negative"] or block.is_hidden:
            return
        if trait and trait["path"].split("::")[-1] in UNSTABLE_TRAITS:
            return
        syntax = Syntax(self.interface, block.crate, elided="'any")
        owner = syntax.type(block.inner["for"])
        if self.interface.is_internal(owner):
            return
        syntax = replace(syntax, self_type=owner)
        generics = syntax.generics(block.inner["generics"])
        if block.inner["is_synthetic"]:
            # rustdoc omits the type's own bounds from the impl of an auto trait.
            definition = Item(block.crate, block.inner["for"]["resolved_path"]["id"])
            generics += Generics(predicates=syntax.generics(definition.inner["generics"]).predicates)
        members = block.children(block.inner["items"])
        if trait:
            types = [member for member in members if member.kind == "assoc_type"]
            bound = syntax.path(trait, [f"{member.name} = {syntax.type(member.inner['type'])}" for member in types])
            yield Check(f"impl {bound} for {owner}", holds(generics + Generics(("'any",)), f"{owner}: {bound}"))
            return
        if "'any" in owner:
            generics += Generics(("'any",))
        for member in (member for member in members if not member.is_hidden):
            checks = use_member(replace(syntax, elided="'_"), member, f"<{owner}>", generics)
            yield from self._unless_unnameable(f"{owner}::{member.name}", checks)

    def _trait(self, syntax: Syntax, item: Item, path: str) -> Iterator[Check]:
        syntax = replace(syntax, self_type="This")
        generics = syntax.generics(item.inner["generics"])
        bound = path + generics.arguments
        generics += Generics(parameters=("This",), predicates=(f"This: {bound}",))
        main_path = self.interface.main_paths[item]
        if path != main_path:
            yield Check(f"{path} is {main_path}", holds(generics, f"This: {bound.replace(path, main_path, 1)}"))
            return
        if item.inner["bounds"]:
            yield Check(f"the supertraits of {path}", holds(generics, f"This: {syntax.bounds(item.inner['bounds'])}"))
        members = item.children(item.inner["items"])
        for member in members:
            checks = use_member(syntax, member, f"<This as {bound}>", generics)
            yield from self._unless_unnameable(f"{path}::{member.name}", checks)
        if item.inner["is_dyn_compatible"]:
            types = [f"{member.name} = This::{member.name}" for member in members if member.kind == "assoc_type"]
            dynamic = syntax.path({"id": item.id, "path": path, "args": None}, [*generics.names[:-1], *types])
            yield Check(f"dyn {path}", f"fn check{generics.declaration}(_: &dyn {dynamic}) {generics.where} {{}}")
        # A user's type cannot implement a trait that has a blanket impl.
        if not any("generic" in block.inner["for"] for block in item.children(item.inner["implementations"])):
            required = [member for member in members if is_required(member)]
            yield Check(f"a minimal impl of {path}", implement(syntax, item, required, bound, generics))
            yield Check(f"a full impl of {path}", implement(syntax, item, members, bound, generics))


def same_type(generics: Generics, first: str, second: str) -> str:
    marker = "std::marker::PhantomData"
    return f"fn check{generics.declaration}(it: {marker}<{first}>) -> {marker}<{second}> {generics.where} {{ it }}"


def has_type(syntax: Syntax, place: str, expected: Json) -> str:
    """A statement that checks the type of a place. A raw pointer rules out deref coercion."""
    return f"let _: *const {syntax.type(expected)} = &raw const {place};"


def holds(generics: Generics, predicate: str) -> str:
    """Code that compiles if `predicate` follows from the bounds of `generics`."""
    stricter = generics + Generics(predicates=(predicate,))
    return (
        f"fn needs{generics.declaration}() {stricter.where} {{}} "
        f"fn check{generics.declaration}() {generics.where} {{ needs{generics.turbofish}() }}"
    )


def fields(shape: Item) -> list[Item]:
    """The public fields of a struct or a variant."""
    kind, inner = tagged(shape.inner["kind"])
    if inner is None:
        return []
    return shape.children(inner if kind == "tuple" else inner["fields"])


def pattern(name: str, shape: Item) -> str:
    """A pattern for a struct or a variant. It has `..` only if the release requires that."""
    kind, inner = tagged(shape.inner["kind"])
    parts = [f"{identifier(field.name)}: _" for field in fields(shape)]
    has_private_fields = inner is not None and (None in inner if kind == "tuple" else inner["has_stripped_fields"])
    if has_private_fields or shape.is_non_exhaustive:
        return f"{name} {{ {', '.join([*parts, '..'])} }}"
    if inner is None:
        return name
    return f"{name}({', '.join('_' for _ in parts)})" if kind == "tuple" else f"{name} {{ {', '.join(parts)} }}"


def identifier(name: str) -> str:
    """Escapes a name, which may be a keyword. The name of a tuple's field is a number."""
    return name if name.isdigit() else f"r#{name}"


def field_type(syntax: Syntax, header: str, name: str, field: Item) -> Iterator[Check]:
    binding = f"{name} {{ {identifier(field.name)}: field, .. }}"
    body = f"if let {binding} = value {{ {has_type(syntax, '*field', field.inner)} }}"
    yield Check(f"{name}.{field.name}", f"{header} {{ {body} }}")


def use_member(syntax: Syntax, member: Item, owner: str, generics: Generics) -> Iterator[Check]:
    """Uses a method, an associated constant or an associated type."""
    path = f"{owner}::{identifier(member.name)}"
    subject = f"{owner[1:-1].removeprefix('This as ')}::{member.name}"
    if member.kind == "function":
        yield from (Check(subject, check.code) for check in use_function(syntax, member, path, generics))
    elif member.kind == "assoc_const":
        body = f"let _: {syntax.type(member.inner['type'])} = {path};"
        yield Check(subject, f"fn check{generics.declaration}() {generics.where} {{ {body} }}")
    else:
        bounds = [bound for bound in member.inner["bounds"] if bound.get("trait_bound", {}).get("modifier") != "maybe"]
        yield Check(subject, holds(generics, f"{path}: {syntax.bounds(bounds)}"))


def use_function(syntax: Syntax, function: Item, path: str, generics: Generics) -> Iterator[Check]:
    """Calls a function. If its signature has a type without a public path, checks the rest and raises the error."""
    try:
        yield Check(path, call(syntax, function, path, generics))
    except NoPublicPath:
        syntax = replace(syntax, infers=True)
        signature = function.inner["sig"]
        inputs = (syntax.type(parameter_type) for _, parameter_type in signature["inputs"])
        arguments = ", ".join("any()" if "impl " in written else f"any::<{written}>()" for written in inputs)
        yield Check(path, f"fn check{generics.declaration}() {generics.where} {{ {path}({arguments}); }}")
        raise


def call(syntax: Syntax, function: Item, path: str, outer: Generics) -> str:
    """A function with the released signature that calls `path`."""
    header = function.inner["header"]
    signature = function.inner["sig"]
    own = syntax.generics(function.inner["generics"])
    generics = outer + own
    inputs = [syntax.type(parameter_type) for _, parameter_type in signature["inputs"]]
    # A free function has no `self` from which its result could borrow, so that lifetime gets a name.
    if has_receiver(function) and (reference := signature["inputs"][0][1].get("borrowed_ref")):
        syntax = replace(syntax, elided="'this")
        syntax = replace(syntax, elided=syntax.lifetime(reference["lifetime"]))
        inputs[0] = syntax.type(signature["inputs"][0][1])
        generics += Generics(("'this",))
    output = syntax.type(signature["output"]) if signature["output"] else "()"

    names = [f"argument{number}" for number in range(len(inputs))]
    body = f"{path}{own.turbofish}({', '.join(names)})" + (".await" if header["is_async"] else "")
    if header["is_unsafe"]:
        body = f"unsafe {{ {body} }}"
    # A call allows coercions, such as `&String` to `&str`. A function pointer does not.
    safety = "unsafe " if header["is_unsafe"] else ""
    pointer = f"{safety}extern \"{tagged(header['abi'])[0]}\" fn({', '.join(inputs)}) -> {output}"
    if not header["is_async"] and "(impl " not in pointer:
        body = f"let _: {pointer} = {path}{own.turbofish}; {body}"
    qualifier = "const " if header["is_const"] else "async " if header["is_async"] else ""
    parameters = ", ".join(f"{name}: {written}" for name, written in zip(names, inputs, strict=True))
    return f"{qualifier}fn check{generics.declaration}({parameters}) -> {output} {generics.where} {{ {body} }}"


def has_receiver(function: Item) -> bool:
    return any(name == "self" for name, _ in function.inner["sig"]["inputs"])


def is_required(member: Item) -> bool:
    default = {"function": "has_body", "assoc_const": "value", "assoc_type": "type"}[member.kind]
    return not member.inner[default]


def implement(syntax: Syntax, trait: Item, members: list[Item], bound: str, generics: Generics) -> str:
    """Implements a trait for a wrapper of another implementer, `This`, which supplies the associated types."""
    syntax = replace(syntax, self_type="Self")
    generics += Generics(predicates=(f"Self: {syntax.bounds(trait.inner['bounds'])}",))
    body = " ".join(define_member(syntax, member, f"<This as {bound}>::{member.name}") for member in members)
    # The marker removes all auto traits, so that a new supertrait such as `Send` is an error.
    wrapper = "struct User<T>(T, std::marker::PhantomData<dyn Fn()>);"
    return f"{wrapper} impl{generics.declaration} {bound} for User<This> {generics.where} {{ {body} }}"


def define_member(syntax: Syntax, member: Item, inner_path: str) -> str:
    if member.kind == "assoc_type":
        return f"type {member.name} = {inner_path};"
    if member.kind == "assoc_const":
        return f"const {member.name}: {syntax.type(member.inner['type'])} = any();"
    generics = syntax.generics(member.inner["generics"])
    signature = member.inner["sig"]
    names = ["self" if name == "self" else f"argument{number}" for number, (name, _) in enumerate(signature["inputs"])]
    inputs = [syntax.type(parameter_type) for _, parameter_type in signature["inputs"]]
    parameters = ", ".join(f"{name}: {written}" for name, written in zip(names, inputs, strict=True))
    output = syntax.type(signature["output"]) if signature["output"] else "()"
    body = "any()"
    # An opaque result needs a concrete type, which only the other implementer has.
    if "(impl " in output:
        body = f"{inner_path}{generics.turbofish}({', '.join('any()' if name == 'self' else name for name in names)})"
    qualifier = "async " if member.inner["header"]["is_async"] else ""
    return f"{qualifier}fn {member.name}{generics.declaration}({parameters}) -> {output} {generics.where} {{ {body} }}"
