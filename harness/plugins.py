"""Loads plugins from entry points or from the user's files.

If a plugin misspelled a method or an attribute, the base class's default would silently apply, and that could
change a verdict. The loader therefore rejects any public name that is very similar to a member of the base class.
It also rejects a member of an optional interface if the plugin does not derive from that interface.
"""

import abc
import contextlib
import difflib
import functools
import hashlib
import importlib
import importlib.util
import inspect
import os
import pkgutil
import sys
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Mapping
from importlib import metadata
from importlib.machinery import PathFinder
from pathlib import Path
from typing import Any, ClassVar, NamedTuple, TypeGuard

from harness import environment
from harness.errors import AckedError, PluginError, SettingError, UsageError
from harness.installation import pip_command
from harness.text import suggest

GROUPS = {
    "acked.backends": "backend",
    "acked.systems": "system",
    "acked.faults": "fault",
    "acked.workloads": "workload",
    "acked.checkers": "checker",
}
"""The entry-point groups, each with the noun that messages use for its plugins."""

BUILTINS = {
    "known_issues": "nodes.systems",
    "client": "nodes.reference.commands:main",
    "count-failovers": "checkers.evidence.failovers:count_failovers",
    "check-node-reads": "checkers.consistency.node_reads:check_node_reads",
    "expectations": "checkers.expectations.table:EXPECTATIONS",
    "check-kvm": "nodes.backends.vagrant.lifecycle:check_kvm",
    "find-servers": "nodes.systems.releases:find_servers",
    "find-short-writes": "checkers.durability.disk_evidence:find_short_writes",
    "install": "nodes.systems.installing:install",
    "installation-commands": "nodes.systems.sources:installation_commands",
    "simulated-store": "nodes.backends.sim.reference_store:run",
    "vagrant-project": "nodes.backends.vagrant.records:PROJECT",
}
"""The built-in components that are imported on demand, with their dotted names. Plugins cannot add entries."""

_PACKAGES = ("harness", "nodes", "checkers", "faults")

_SIMILAR = 0.83
"""The lowest difflib similarity that counts as a misspelling. One typo in six letters scores 0.833."""


class Plugin(abc.ABC):
    """The base of all plugin classes. A plugin must set each attribute that its base declares without a value."""

    entry_point_group: ClassVar[str]

    _interfaces: ClassVar[tuple[type, ...]] = ()
    """The optional interfaces whose members a plugin may define only if it derives from the interface."""

    _misplaced_attributes: ClassVar[Mapping[str, str]] = {}
    """Maps names that would have no effect to a correction, if deriving from an interface is not the usual one."""


class Interface(Plugin):
    """The base of optional interfaces. A plugin class derives from one as well to declare a capability."""


def implements(plugin: object, method: Callable[..., object]) -> bool:
    """Return whether a plugin or its class overrides an optional method, such as `Fault.suits`."""
    actual = getattr(plugin, method.__name__, method)
    return getattr(actual, "__func__", actual) is not method


_scan_packages = functools.cache(metadata.entry_points)


@functools.cache
def points(group: str) -> metadata.EntryPoints:
    """Return the entry points of a group. The installed packages are scanned only once."""
    return _scan_packages().select(group=group)


def installed(group: str) -> tuple[str, ...]:
    """Return the names that are installed in an entry-point group, sorted."""
    return tuple(sorted({point.name for point in points(group)}))


@functools.cache
def third_party(group: str) -> tuple[str, ...]:
    """Return the sorted names that other packages have installed in a group."""
    foreign = {point.name for point in points(group) if point.dist is None or point.dist.name != "acked"}
    return tuple(sorted(foreign))


@contextlib.contextmanager
def translate_errors(what: str) -> Iterator[None]:
    """Turn an unexpected exception of a plugin into a PluginError."""
    try:
        yield
    except AckedError, SettingError:
        raise
    except Exception as error:
        raise PluginError(f"{what}: {type(error).__name__}: {error}") from error


def load[P: Plugin](base: type[P], name: str) -> type[P]:
    """Return the plugin class called `name`. Raises UsageError for a missing or misspelled method."""
    plugin = lookup(base.entry_point_group, name)
    kind = f"{GROUPS[base.entry_point_group]} {name}"
    if not (isinstance(plugin, type) and issubclass(plugin, base)):
        raise UsageError(f"{kind} is not a subclass of {spell_class(base)}")
    _check_class(plugin, kind)
    return plugin


def make[P: Plugin](base: type[P], name: str, *arguments: object) -> P:
    """Load a plugin's class and call it with the arguments. It sees the user's environment, even during a run.

    Raises UsageError for a missing or misspelled member, SettingError if the class rejects its options, and
    PluginError for any other exception.
    """
    maker = load(base, name)
    kind = f"{GROUPS[base.entry_point_group]} {name}"
    with translate_errors(f"{kind} cannot be created"), environment.reveal():
        instance = maker(*arguments)
        _check_instance(instance, kind)
    return instance


def require_methods(instance: object, protocol: type) -> None:
    """Raise UsageError unless an object defines each method of a protocol with a compatible signature."""
    for name, model in _members(protocol).methods.items():
        if not implements(type(instance), model):
            raise UsageError(f"{type(instance).__name__} lacks `{spell_method(model)}`")
        _reject(type(instance).__name__, _misfit(type(instance), name, model))


def lookup(group: str, name: str) -> Any:
    """Return the object called `name` in an entry-point group, without checking its type.

    `name` is the name of an entry point, or `path/to/file.py:Name`. Such a file may import modules from its own
    directory. Raises UsageError if the plugin is unknown, and PluginError if importing the file fails.
    """
    path, _, attribute = name.rpartition(":")
    if path.endswith(".py"):
        return _from_file(Path(path), attribute)
    if group == "acked.systems" and is_yaml(name):
        return _from_entry_point(group, "program")
    if attribute.endswith(".py"):
        raise UsageError(f"{name} is a file: add the name of the {GROUPS[group]} class, as in {name}:Mine")
    return _from_entry_point(group, name)


def import_builtin(name: str) -> Any:
    """Import and return an entry of `BUILTINS`."""
    return pkgutil.resolve_name(BUILTINS[name])


def load_installed[P: Plugin](base: type[P], name: str) -> type[P]:
    """Return an installed plugin, or `base` if it cannot be loaded.

    This never loads code from a file path, so it is safe to pass an untrusted `name`.
    """
    with contextlib.suppress(AckedError), translate_errors(name):
        return load(base, name) if name in installed(base.entry_point_group) else base
    return base


def spell_class(cls: type) -> str:
    """Return the dotted name by which a plugin imports a base class or an interface."""
    is_for_adapters = cls.__module__ in ("harness.api.system", "harness.api.interfaces")
    return f"{'harness.api' if is_for_adapters else cls.__module__}.{cls.__name__}"


def spell_method(method: Callable[..., object]) -> str:
    """Return the first line of a method's definition, without types."""
    parameters = (
        param.replace(annotation=param.empty) for param in inspect.signature(method).parameters.values()
    )
    keyword = "async def" if inspect.iscoroutinefunction(method) else "def"
    return f"{keyword} {method.__name__}{inspect.Signature(list(parameters))}"


def is_yaml(name: str) -> bool:
    """Return whether a name refers to a YAML file. Such a file configures the generic adapter `program`."""
    return name.endswith((".yaml", ".yml"))


def is_file(name: str) -> bool:
    """Return whether a name refers to a file instead of an installed plugin."""
    return ".py" in name or is_yaml(name)


def resolve_path(name: str, base: Path) -> str:
    """Make the path in a name like `file.py:Name` or `file.yaml` absolute. Return any other name unchanged."""
    if is_yaml(name):
        return str((base / name).resolve())
    path, _, attribute = name.rpartition(":")
    return f"{(base / path).resolve()}:{attribute}" if path.endswith(".py") else name


class _Members(NamedTuple):
    """The public methods and attributes that a plugin's base classes in `harness.api` declare."""

    methods: Mapping[str, Callable[..., object]]
    attributes: tuple[str, ...]
    namespaces: tuple[Mapping[str, object], ...]
    """The contents of each class in the hierarchy that is not part of `harness.api`, subclasses first."""


@functools.cache
def _members(cls: type) -> _Members:
    bases = [base for base in cls.__mro__ if base.__module__.startswith("harness.api.")]
    declared = {
        name: getattr(base, name, None)
        for base in reversed(bases)
        for name in _public({**inspect.get_annotations(base), **vars(base)})
    }
    methods = {name: value for name, value in declared.items() if _is_method(value)}
    namespaces = tuple(vars(base) for base in cls.__mro__ if base not in bases)
    return _Members(methods, tuple(name for name in declared if name not in methods), namespaces)


def _reject(subject: str, mistakes: Iterable[str]) -> None:
    """Raise UsageError for the first mistake. Each is a phrase that follows `subject`."""
    for mistake in mistakes:
        raise UsageError(f"{subject} {mistake}")


@functools.cache
def _check_class(cls: type[Plugin], subject: str) -> None:
    _reject(subject, _mistakes_of_class(cls))


def _mistakes_of_class(cls: type[Plugin]) -> Iterator[str]:
    methods, attributes, namespaces = _members(cls)
    for namespace in namespaces:
        # Acked reads some attributes from the class, so these checks cannot wait until there is an instance.
        for name in sorted(_public(namespace).keys() - methods.keys()):
            value = getattr(cls, name)
            if _is_method(value):
                yield from _misspelled(name, methods.keys() - namespace.keys())
            if name not in attributes:
                yield from _misplaced(cls, name, value)
    for name in (*methods, *attributes):
        owners = [base for base in cls.__mro__ if name in vars(base)]
        hidden = [base for base in owners if not base.__module__.startswith("harness.api.")]
        if hidden and owners[0] in cls._interfaces:
            yield _ignored(name, f"put {hidden[0].__name__} before {owners[0].__name__} in its base classes")
    if missing := sorted(getattr(cls, "__abstractmethods__", ())):
        yield f"lacks required members: {', '.join(missing)}"
    for name, model in methods.items():
        yield from _misfit(cls, name, model)


_checked_shapes: set[Hashable] = set()


def _check_instance(instance: Plugin, subject: str) -> None:
    """Planning a matrix creates thousands of instances with the same attributes, which are checked once."""
    shape = (type(instance), *vars(instance), *map(type, vars(instance).values()))
    if shape not in _checked_shapes:
        _reject(subject, _mistakes_of_instance(instance))
        _checked_shapes.add(shape)
    if missing := [name for name in _members(type(instance)).attributes if not hasattr(instance, name)]:
        raise UsageError(f"{subject} lacks required members: {', '.join(missing)}")


def _mistakes_of_instance(instance: Plugin) -> Iterator[str]:
    methods, attributes, namespaces = _members(type(instance))
    members = {*methods, *attributes}
    given = dict(item for scope in (*reversed(namespaces), vars(instance)) for item in _public(scope).items())
    for name, value in given.items():
        if name in methods and not callable(getattr(instance, name)):
            yield f"hides the method `{name}` behind an attribute: rename the attribute to `_{name}`"
        if name in attributes and _is_method(value):
            yield f"has `{name}` as a method: make it an attribute or a property"
    unset = set(attributes)
    # Check each class in the hierarchy separately. A subclass that defines `effect` probably meant to override
    # `effects`, even if its parent class already defines `effects`.
    for namespace in namespaces:
        unset -= {*namespace, *(vars(instance) if "__init__" in namespace else ())}
        for name in sorted(_public(namespace).keys() - members):
            yield from _misspelled(name, unset)
    for name in _public(vars(instance)).keys() - members:
        similar_kind = members if _is_method(given[name]) else set(attributes)
        yield from _misspelled(name, similar_kind - given.keys())
        yield from _misplaced(type(instance), name, given[name])


def _misfit(cls: type, name: str, model: Callable[..., object]) -> Iterator[str]:
    """Yield a mistake if a method's signature is incompatible with the base class."""
    actual = getattr(cls, name)
    awaited = inspect.iscoroutinefunction(model)
    parameters = inspect.signature(model).parameters
    named = [key for key in parameters if parameters[key].kind is inspect.Parameter.KEYWORD_ONLY]
    positional = [key for key in parameters if key not in (*named, "self")]
    static = "self" not in parameters  # Acked calls static methods without an instance
    unbound = ["self"] if inspect.isfunction(inspect.getattr_static(cls, name)) and not static else []
    with contextlib.suppress(TypeError):
        inspect.signature(actual).bind(*unbound, *positional, **dict.fromkeys(named))
        if awaited == any(map(inspect.iscoroutinefunction, (actual, inspect.unwrap(actual)))):
            return
    decorator = "@staticmethod " if static else ""
    yield f"must define `{name}` as `{decorator}{spell_method(model)}`, or use another name"


def _misspelled(name: str, members: Collection[str]) -> Iterator[str]:
    if meant := _similar_member(name, frozenset(members)):
        yield _ignored(name, f"did you mean `{meant}`? If not, call it `_{name}`")


def _misplaced(cls: type[Plugin], name: str, value: object) -> Iterator[str]:
    """Yield a mistake if a name that no base class declares would take effect if it were declared elsewhere."""
    corrections = _corrections(cls, with_methods=callable(value))
    if name in corrections:
        yield _ignored(name, f"{corrections[name]}. If it has another purpose, call it `_{name}`")
    elif meant := _similar_member(name, frozenset(corrections)):
        advice = f"If so, rename it and {corrections[meant]}. If not, call it `_{name}`"
        yield _ignored(name, f"did you mean `{meant}`? {advice}")


def _ignored(name: str, advice: str) -> str:
    return f"has `{name}`, which Acked would ignore: {advice}"


@functools.cache
def _corrections(cls: type[Plugin], *, with_methods: bool) -> Mapping[str, str]:
    """Map each name that Acked knows, but would ignore in this class, to what the author must change."""
    corrections: dict[str, str] = {}
    for interface in cls._interfaces:
        if not issubclass(cls, interface):
            methods, attributes, _ = _members(interface)
            names = (*methods, *attributes) if with_methods else attributes
            corrections |= dict.fromkeys(names, f"add {spell_class(interface)} to its base classes")
    return {**corrections, **cls._misplaced_attributes}


def _similar_member(name: str, members: frozenset[str]) -> str | None:
    # A typo hardly changes a name's length. Comparing lengths keeps `restart` from being taken for `start`.
    candidates = [member for member in members if abs(len(member) - len(name)) <= max(1, len(member) // 6)]
    matches = difflib.get_close_matches(name.lower(), candidates, n=1, cutoff=_SIMILAR)
    # difflib gives a low score to swapped letters in a short name, such as `stpo`.
    matches += [member for member in candidates if sorted(member) == sorted(name)]
    return matches[0] if matches else None


def _public(namespace: Mapping[str, object]) -> dict[str, object]:
    return {name: value for name, value in namespace.items() if not name.startswith("_")}


def _is_method(value: object) -> TypeGuard[Callable[..., object]]:
    return inspect.isfunction(value) or inspect.ismethod(value)


@functools.cache
def _from_entry_point(group: str, name: str) -> Any:
    for point in points(group).select(name=name):
        what = f"{GROUPS[group]} {name!r} ({point.value}) cannot be loaded"
        try:
            return point.load()
        except (ImportError, AttributeError) as error:
            missing = (error.name or "").partition(".")[0] if isinstance(error, ModuleNotFoundError) else ""
            command = pip_command(missing, package=point.dist.name) if missing and point.dist else ""
            if command:
                raise UsageError(f"{GROUPS[group]} {name!r} needs {missing}: run `{command}`") from error
            raise UsageError(f"{what}: {error}") from error
        except TypeError as error:  # such as an unknown argument of `Traits`
            raise PluginError(f"{what}: TypeError: {error}") from error
    names = installed(group)
    listing = ", ".join(names) or "none"
    raise UsageError(f"no {GROUPS[group]} is called {name!r} (installed: {listing}){suggest(name, names)}")


def _from_file(path: Path, attribute: str) -> Any:
    resolved = path.resolve()
    module_name = f"acked_plugin_{hashlib.sha256(str(resolved).encode()).hexdigest()[:16]}"
    module = sys.modules.get(module_name)
    if module is None:
        if not resolved.is_file():
            raise UsageError(f"{path}: there is no such file")
        spec = importlib.util.spec_from_file_location(module_name, resolved)
        if spec is None or spec.loader is None:
            raise UsageError(f"{path}: not a Python file")
        module = importlib.util.module_from_spec(spec)
        sys.modules[module_name] = module
        for package in _PACKAGES:  # import these first, so that the plugin's directory cannot shadow them
            importlib.import_module(package)
        if str(resolved.parent) not in sys.path:
            sys.path.append(str(resolved.parent))  # at the end, so that it cannot shadow installed modules
        if os.geteuid() == 0:
            # The user could not delete root's `__pycache__`. This stays set, because a plugin may import later.
            sys.dont_write_bytecode = True
        try:
            spec.loader.exec_module(module)
        except Exception as error:
            del sys.modules[module_name]
            package = (getattr(error, "name", None) or "").partition(".")[0]
            shadowed = package in _PACKAGES and PathFinder.find_spec(package, [str(resolved.parent)])
            if shadowed:
                raise UsageError(
                    f"{path}: Acked's package {package} shadows {shadowed.origin or package}: rename yours"
                ) from error
            raise PluginError(f"{path} cannot be imported: {type(error).__name__}: {error}") from error
    try:
        return getattr(module, attribute)
    except AttributeError:
        names = ", ".join(sorted(_public(vars(module)))) or "nothing"
        raise UsageError(f"{path} has no {attribute!r} (it has: {names})") from None
