"""Prints rustdoc's types so that two spellings of the same type give the same text.

Aliases are expanded, type parameters are numbered, and lifetimes other than 'static are dropped.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace

from rustdoc import Crate, Item, Json, Workspace


@dataclass(frozen=True)
class Printer:
    """Prints the types that appear in one item of `crate`."""

    workspace: Workspace
    crate: Crate
    name_of: Callable[[Item], str]
    parameters: Mapping[str, str] = field(default_factory=dict)

    def within(self, generics: Json) -> Printer:
        """The printer for an item that declares these generic parameters."""
        parameters = dict(self.parameters)
        for parameter in declared(generics):
            parameters[parameter["name"]] = f"T{len(parameters.keys() - {'Self'})}"
        return replace(self, parameters=parameters)

    def with_self(self, owner: str) -> Printer:
        return replace(self, parameters={**self.parameters, "Self": owner})

    def type(self, json: Json) -> str:
        if json is None:
            return "()"
        if isinstance(json, str):
            return "_"
        ((kind, it),) = json.items()
        match kind:
            case "resolved_path":
                return self.path(it)
            case "generic":
                return self.parameters.get(it, str(it))
            case "primitive":
                return str(it)
            case "tuple":
                return f"({self.types(it)})"
            case "slice":
                return f"[{self.type(it)}]"
            case "array":
                return f"[{self.type(it['type'])}; {self.parameters.get(it['len'], it['len'])}]"
            case "borrowed_ref":
                lifetime = "'static " if it["lifetime"] == "'static" else ""
                return f"&{lifetime}{'mut ' * it['is_mutable']}{self.type(it['type'])}"
            case "raw_pointer":
                return f"*{'mut' if it['is_mutable'] else 'const'} {self.type(it['type'])}"
            case "function_pointer":
                return self.function(it)
            case "impl_trait":
                return "impl " + " + ".join(self.bounds(it))
            case "dyn_trait":
                return "dyn " + " + ".join(sorted(self.path(one["trait"]) for one in it["traits"]))
            case "qualified_path":
                return f"<{self.type(it['self_type'])}>::{it['name']}"
        raise ValueError(f"rustdoc describes a kind of type that this check does not know: {json}")

    def types(self, types: list[Json]) -> str:
        return ", ".join(map(self.type, types))

    def function(self, json: Json) -> str:
        header, signature = json["header"], json["sig"]
        prefix = "async " * header["is_async"] + "unsafe " * header["is_unsafe"]
        # `self: &Self` and `this: &Self` have the same type, but only one is a method.
        inputs = ["self: " * (name == "self") + self.type(it) for name, it in signature["inputs"]]
        return f"{prefix}fn({', '.join(inputs)}) -> {self.type(signature['output'])}"

    def path(self, json: Json) -> str:
        item = self.workspace.resolve(self.crate, json["id"])
        name = self.name_of(item) if item else self.crate.definition(json["id"], json["path"])
        arguments = json["args"] or {}
        if call := arguments.get("parenthesized"):
            return f"{name}({self.types(call['inputs'])}) -> {self.type(call['output'])}"
        listed = arguments.get("angle_bracketed", {"args": [], "constraints": []})
        texts = [self._argument(it) for it in listed["args"] if "lifetime" not in it]
        if item and item.kind == "type_alias":
            return self._expand(item, texts)
        texts += sorted(self._constraint(it) for it in listed["constraints"])
        return f"{name}<{', '.join(texts)}>" if texts else name

    def bounds(self, bounds: list[Json]) -> list[str]:
        texts = ["'static" for bound in bounds if bound.get("outlives") == "'static"]
        for bound in filter(None, (bound.get("trait_bound") for bound in bounds)):
            texts.append("?" * (bound["modifier"] == "maybe") + self.path(bound["trait"]))
        return sorted(texts)

    def requirements(self, generics: Json) -> set[str]:
        """The bounds of the parameters, whether written inline or in a `where` clause."""
        pairs = [
            (self.parameters[it["name"]], it["kind"]["type"]["bounds"])
            for it in declared(generics)
            if "type" in it["kind"]
        ]
        predicates = (it.get("bound_predicate") for it in generics["where_predicates"])
        pairs += [(self.type(it["type"]), it["bounds"]) for it in predicates if it]
        return {f"{subject}: {bound}" for subject, bounds in pairs for bound in self.bounds(bounds)}

    def _argument(self, json: Json) -> str:
        if json == "infer":
            return "_"
        return self.type(json["type"]) if "type" in json else str(json["const"]["expr"])

    def _constraint(self, json: Json) -> str:
        binding = json["binding"]
        if "equality" in binding:
            return f"{json['name']} = {self.type(binding['equality'].get('type', '_'))}"
        return f"{json['name']}: {' + '.join(self.bounds(binding['constraint']))}"

    def _expand(self, alias: Item, arguments: list[str]) -> str:
        inside = replace(self, crate=alias.crate, parameters={})
        values = {}
        for index, parameter in enumerate(declared(alias.inner["generics"])):
            default = parameter["kind"].get("type", {}).get("default")
            is_given = index < len(arguments)
            values[parameter["name"]] = arguments[index] if is_given else inside.type(default)
        return replace(inside, parameters=values).type(alias.inner["type"])


def declared(generics: Json) -> list[Json]:
    """The type and const parameters, without those that stand for `impl Trait`."""
    return [
        parameter
        for parameter in generics["params"]
        if "lifetime" not in parameter["kind"]
        and not parameter["kind"].get("type", {}).get("is_synthetic")
    ]
