"""Turns a public API into statements, and finds the statements that a later version breaks.

A *promise* is something that a program may rely on, so it must not go away. A *requirement* is
something that a program must supply, so a released item must not gain one.
"""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass, field

from rustdoc import Item, Json, Workspace
from signatures import Printer, declared

NOMINAL_KINDS = {"struct", "enum", "union", "trait"}

# The compiler implements these, and stable Rust cannot name them.
UNSTABLE_TRAITS = {"Freeze", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin"}


@dataclass
class Statements:
    """The contract of one item."""

    promises: set[str] = field(default_factory=set)
    requirements: set[str] = field(default_factory=set)


class Contract:
    """The statements of all items that a program can reach, by the item's name.

    A type keeps the name that it has in `released`, as long as that path still leads to it.
    So a rename that leaves a `pub use` or a `pub type` behind changes no statement.
    """

    def __init__(self, workspace: Workspace, released: Contract | None = None) -> None:
        self.items: defaultdict[str, Statements] = defaultdict(Statements)
        # Types that can be built by a literal or matched in full.
        self.exhaustive: set[str] = set()
        self._workspace = workspace
        self._names: dict[Item, str] = {}
        self._pending: list[Item] = []
        # The types without a public path that each item mentions, and the item being described.
        self._unnameable: defaultdict[str, list[str]] = defaultdict(list)
        self._released_unnameable = released._unnameable if released else {}
        self._current = ""
        released_names = set(released._names.values()) if released else set()
        by_preference = sorted(
            workspace.public.items(),
            key=lambda entry: (
                entry[0][0] not in released_names,
                entry[1].kind == "type_alias",
                entry[0],
            ),
        )
        for (path, _), item in by_preference:
            target = self._aliased(item)
            if target.kind in NOMINAL_KINDS and target not in self._names:
                self._names[target] = path
                self._pending.append(target)
        for (path, _), item in workspace.public.items():
            self._describe_path(path, item)
        for path, source in workspace.foreign.items():
            self.items[path].promises.add(f"is {source}")
        while self._pending:
            self._describe_type(self._pending.pop())

    def _aliased(self, item: Item) -> Item:
        """The type behind an alias that only renames it; otherwise the item itself."""
        path: Json = item.kind == "type_alias" and item.inner["type"].get("resolved_path")
        target = path and self._workspace.resolve(item.crate, path["id"])
        if not target or target.kind not in {*NOMINAL_KINDS, "type_alias"}:
            return item
        given = (path["args"] or {}).get("angle_bracketed", {}).get("args", [])
        passed = [it.get("type") for it in given if "lifetime" not in it]
        own = [{"generic": it["name"]} for it in declared(item.inner["generics"])]
        return self._aliased(target) if passed == own else item

    def _name_of(self, item: Item) -> str:
        """A type without a public path is still part of the API if a signature mentions it.

        No program can name it, so it may be renamed: it is recognised by the item that mentions it.
        """
        if item.kind not in NOMINAL_KINDS:
            return item.name
        if item not in self._names:
            earlier = self._released_unnameable.get(self._current, [])
            unused = (name for name in earlier if name not in self._names.values())
            self._names[item] = next(unused, item.crate.definition(item.id, item.name))
            self._pending.append(item)
        if (self._names[item], "type") not in self._workspace.public:
            self._unnameable[self._current].append(self._names[item])
        return self._names[item]

    def _printer(self, item: Item) -> Printer:
        return Printer(self._workspace, item.crate, self._name_of)

    def _describe_path(self, path: str, item: Item) -> None:
        target = self._aliased(item)
        if target.kind not in NOMINAL_KINDS:
            self._describe_member(path, target, self._printer(target))
            return
        self.items[path].promises.add(f"is the {target.kind} {self._names[target]}")
        # `Old(1)` does not compile if `Old` is an alias.
        if item.kind == "struct" and has_constructor(item):
            self.items[path].promises.add("is the name of its constructor")

    def _describe_member(self, name: str, item: Item, printer: Printer) -> None:
        """Describes a function, constant, alias, module or macro."""
        self._current = name
        statements = self.items[name]
        inner = item.inner
        match item.kind:
            case "function":
                printer = printer.within(inner["generics"])
                statements.promises.add(f"is {printer.function(inner)}")
                statements.promises.update(["is const"] * inner["header"]["is_const"])
                describe_generics(statements, printer, inner["generics"])
            case "type_alias":
                aliased = printer.within(inner["generics"]).type(inner["type"])
                statements.promises.add(f"is an alias of {aliased}")
            case "constant" | "static" | "assoc_const" | "assoc_type":
                statements.promises.add(f"is a {item.kind} of type {printer.type(inner['type'])}")
            case kind:
                statements.promises.add(f"is a {kind}")

    def _describe_type(self, item: Item) -> None:
        name = self._current = self._names[item]
        printer = self._printer(item).within(item.inner["generics"])
        describe_generics(self.items[name], printer, item.inner["generics"])
        match item.kind:
            case "trait":
                self._describe_trait(name, item, printer)
            case "enum":
                self._describe_enum(name, item, printer.with_self(name))
            case _:
                self._describe_fields(name, item, printer.with_self(name))
                if not item.is_non_exhaustive and not has_private_fields(item):
                    self.exhaustive.add(name)
        for block in item.children(
            item.inner.get("impls") or item.inner.get("implementations", [])
        ):
            self._describe_impl(name, block)

    def _describe_fields(self, name: str, item: Item, printer: Printer) -> None:
        statements = self.items[name]
        form, ids = fields_of(item)
        fields = item.children(ids)
        statements.promises.update(
            f"has the field {it.name}: {printer.type(it.inner)}" for it in fields
        )
        if not item.is_non_exhaustive and not has_private_fields(item):
            statements.promises.add(f"can be built by a {form} literal")
            statements.requirements.update(
                f"a literal must set the field {it.name}" for it in fields
            )

    def _describe_enum(self, name: str, item: Item, printer: Printer) -> None:
        statements = self.items[name]
        variants = item.children(item.inner["variants"])
        for variant in variants:
            self.items[f"{name}::{variant.name}"].promises.add("is a variant")
            self._describe_fields(f"{name}::{variant.name}", variant, printer)
        if all(variant.inner["kind"] == "plain" for variant in variants):
            value = -1
            for variant in variants:
                explicit = variant.inner["discriminant"]
                value = int(explicit["value"]) if explicit else value + 1
                statements.promises.add(f"casts {variant.name} to {value}")
        if not item.is_non_exhaustive:
            self.exhaustive.add(name)
            statements.promises.add("can be matched without a wildcard")
            statements.requirements.update(f"a full match must cover {it.name}" for it in variants)

    def _describe_trait(self, name: str, item: Item, printer: Printer) -> None:
        statements = self.items[name]
        statements.promises.update(["can be used as dyn"] * item.inner["is_dyn_compatible"])
        for supertrait in printer.bounds(item.inner["bounds"]):
            statements.promises.add(f"implies {supertrait}")
            statements.requirements.add(f"an implementation must also be {supertrait}")
        for member in item.children(item.inner["items"]):
            self._describe_member(f"{name}::{member.name}", member, printer)
            default = {"function": "has_body", "assoc_const": "value", "assoc_type": "type"}
            if not member.inner[default[member.kind]]:
                statements.requirements.add(f"an implementation must define {member.name}")
            # Callers and implementers rely on bounds in opposite directions.
            own = self.items[f"{name}::{member.name}"]
            own.requirements.update(printer.bounds(member.inner.get("bounds", [])))
            own.promises.update(own.requirements)

    def _describe_impl(self, name: str, block: Item) -> None:
        inner, trait = block.inner, block.inner["trait"]
        if inner["blanket_impl"] or inner["is_negative"]:
            return
        if trait and trait["path"].split("::")[-1] in UNSTABLE_TRAITS:
            return
        # No program can use `impl From<Private> for Public`.
        if block.crate.mentions_private_type([inner["for"], trait]):
            return
        printer = self._printer(block).within(inner["generics"])
        owner = printer.type(inner["for"])
        printer = printer.with_self(owner)
        members = block.children(inner["items"])
        if trait:
            subject = f"impl {printer.path(trait)} for {owner}"
            self.items[subject].promises.add("exists")
            self.items[subject].requirements.update(bounds_of(printer, inner["generics"]))
            members = [member for member in members if member.kind == "assoc_type"]
        for member in members:
            member_name = f"{subject if trait else name}::{member.name}"
            self._describe_member(member_name, member, printer)
            self.items[member_name].requirements.update(bounds_of(printer, inner["generics"]))


def fields_of(item: Item) -> tuple[str, list[int | None]]:
    """How a literal of a struct, union or variant is written, and the ids of its fields."""
    kind = item.inner.get("kind", {"plain": item.inner})
    if isinstance(kind, str):
        return "unit", []
    ((form, body),) = kind.items()
    return ("tuple", body) if form == "tuple" else ("braced", body["fields"])


def has_private_fields(item: Item) -> bool:
    kind = item.inner.get("kind", {"plain": item.inner})
    if isinstance(kind, str):
        return False
    ((form, body),) = kind.items()
    return None in body if form == "tuple" else bool(body["has_stripped_fields"])


def has_constructor(item: Item) -> bool:
    is_open = not item.is_non_exhaustive and not has_private_fields(item)
    return is_open and fields_of(item)[0] != "braced"


def bounds_of(printer: Printer, generics: Json) -> set[str]:
    return {f"needs {it}" for it in printer.requirements(generics) if ": ?" not in it}


def describe_generics(statements: Statements, printer: Printer, generics: Json) -> None:
    statements.requirements.update(bounds_of(printer, generics))
    relaxed = (it for it in printer.requirements(generics) if ": ?" in it)
    statements.promises.update(f"accepts {it}" for it in relaxed)
    for index, parameter in enumerate(declared(generics)):
        statements.promises.add(f"takes the type parameter {index}")
        if not next(iter(parameter["kind"].values())).get("default"):
            statements.requirements.add(f"needs the type parameter {index}")


def breaks(released: Workspace, current: Workspace) -> list[str]:
    """What breaks a program that was written for `released`, one line for each cause."""
    old = Contract(released)
    new = Contract(current, old)
    found = []
    for name, before in sorted(old.items.items()):
        if name not in new.items:
            found.append(f"{name}: removed")
            continue
        after = new.items[name]
        found += [
            f"{name}: no longer true: {it}" for it in sorted(before.promises - after.promises)
        ]
        added = after.requirements - before.requirements
        # No old program has a literal or a full match of a type that did not allow one.
        if not any(it.startswith(("can be built", "can be matched")) for it in before.promises):
            added = {it for it in added if not it.startswith(("a literal", "a full match"))}
        found += [f"{name}: new requirement: {it}" for it in sorted(added)]
    unguarded = sorted(new.exhaustive - old.items.keys())
    return found + [f"{name}: a new public type must be #[non_exhaustive]" for name in unguarded]
