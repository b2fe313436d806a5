"""Describes what adapters import from `harness.api`, from its docstrings, for `make -C docs reference`."""

import ast
import enum
import inspect
import itertools
import pkgutil
import re
from collections.abc import Iterator

import msgspec

from harness import api, plugins

USUAL = {
    "The base class": "System LeaderlessSystem Traits SystemConfig Timeout NodeStatus Role wait_for_roles",
    "The contract": "contract_for Contract contract.CopyRules contract.FailoverRules contract.ReadRules "
    "contract.StorageRules "
    "Mode Failover Visibility",
    "Background work": "Thresholds Level BackgroundWork Counted",
    "Clients": "Client Reply OperationFailed DoesNotExist ClientProgram",
    "Machines": "Machine Process CommandResult Cluster OwnFiles UserDirectories NamedProcesses",
    "Settings and errors": "Options PortOptions ServerSetting SettingError UsageError MissingError NodeError "
    "UnsupportedCheck",
    "Helpers": "servers.asking servers.until servers.output_of servers.write_file servers.endpoint "
    "servers.password_variable "
    "servers.cannot_connect together new_password learn_secrets",
    "Failover by Acked": "ReplicaGroup ReplicatedServer Demotable Effect",
}
"""The names that the page describes, by heading. A prefix is a module of `harness.api`."""

INTERFACES = (
    "ManualFailover LogComparison Switchover Backups Restore LogPosition Membership DependsOnVersion "
    "ClientRouting NodeEvents Diagnostics Maintenance ColdStandby ManagedService"
)
"""The optional interfaces, and the records that they return."""

SPECIAL = {
    "the setting `parameters`": "servers.ServerOptions servers.server_parameters servers.check_parameter "
    "servers.describe_given servers.server_timeout servers.timeout_s",
    "the setting `failover_after_s`": "servers.FailoverAfter servers.FAILOVER_AFTER_S servers.failover_timeouts",
    "the timeouts of `asking` and `until`": "servers.ANSWER_S servers.WAIT_S",
    "settings that need no `--trust`": "HARMLESS",
    "transactions": "COUNTER IsolationLevel",
    "the user's own SQL": "sql.CustomSql sql.UserSql sql.SqlText sql.BrokenRows sql.PARAMETER sql.FIRST_NUMBER",
    "`--config`": "ServerConfiguration configuration.Configuration configuration.ConfigLine "
    "configuration.Deployment configuration.OmittedSetting configuration.Risk configuration.FaultPattern "
    "configuration.ConfigFile configuration.Copy configuration.Fix configuration.Procedure",
    "`Backups`": "servers.download servers.upload",
    "`Membership`": "system.find_primary",
    "a server's processes": "system.database_pids machine.OnLine capabilities.Pausable",
    "`report_repair`": "system.OnRepair",
    "`report_work`": "system.OnWork",
    "`Maintenance`": "Evidence",
    "`NodeEvents`": "events.NodeEvent events.Started events.Stored events.Applied events.Truncated "
    "events.Elected events.SteppedDown events.Waiting events.Degraded events.Restored events.Damaged",
    "`Diagnostics`": "ServerOrigin Inspection",
    "`Traits`": "fault_scenario.FaultScenario planning.KnownBadConfiguration",
    "the steps of a `FaultScenario`": "steps.Step steps.Inject steps.Heal steps.Sleep steps.Wait steps.Unmet "
    "steps.Check steps.Repeat steps.Parallel steps.Block steps.Background conditions.Condition "
    "conditions.ConditionKind",
    "helpers for a `FaultScenario`": "fault_scenario.ScenarioTiming fault_scenario.Group fault_scenario.sleep "
    "fault_scenario.heal fault_scenario.restart fault_scenario.destroy_primary fault_scenario.took_effect "
    "fault_scenario.writes_attempted fault_scenario.NEXT_WRITE fault_scenario.MOMENT_S",
    "values that runs share": "sharing",
}
"""The names that only one optional feature needs."""

NAMES = frozenset(" ".join((*USUAL.values(), INTERFACES, *SPECIAL.values())).split())

_ONLY_MEMBERS = {
    "Contract": (
        *api.Contract.__struct_fields__,
        "with_copies",
        "with_failover",
        "with_reads",
        "with_storage",
    ),
    "Cluster": (),
}
"""The members that the page shows of these classes. The other members are for checkers and faults."""


_INTERNAL_MEMBERS = {
    "Backups": "latest_backup",
    "ClientProgram": "notify",
    "CopyRules": "degrades_by_itself requires_second_disk",
    "StorageRules": "tolerates_both untolerated describe",
    "NamedProcesses": "supervised skip_starts",
    "ReplicaGroup": "before_clone of why_not_started roles restore leave_alone detach take_back",
}
"""The public members that only Acked calls, which the page omits."""

_REQUIRED = "**Required.** "


def lines() -> Iterator[str]:
    """Yield the generated part of the page."""
    for heading, names in {**USUAL, "Optional interfaces": INTERFACES}.items():
        yield from (f"## {heading}", "")
        for name in names.split():
            yield from (f"### {name}", "", *_describe(_resolve(name)), "")
    yield from (
        "",
        "## Optional features",
        "",
        "A prefix is a module of `harness.api`. See Python's `help`.",
        "",
    )
    yield from ("| Feature | Names |", "| --- | --- |")
    for purpose, names in SPECIAL.items():
        assert all(_resolve(name) is not None for name in names.split())
        yield f"| {purpose} | {', '.join(f'`{name}`' for name in names.split())} |"


def _resolve(name: str) -> object:
    return pkgutil.resolve_name(f"harness.api.{name}")


def _describe(thing: object) -> Iterator[str]:
    if not isinstance(thing, type):
        yield from (f"`{_signature(thing)}`", "", inspect.getdoc(thing))
        return
    members = _public_members(thing)
    described = {_name_of(member) for member, text in members if text}
    yield from (inspect.getdoc(thing), "")
    fields = thing.__struct_fields__ if issubclass(thing, msgspec.Struct) else ()
    undescribed = [f"`{name}`" for name in fields if name not in described]
    undescribed += [f"`{member}`" for member, text in members if not text]
    if undescribed:
        yield f"- {', '.join(undescribed)}"
    for member, text in members:
        # Python's `help` shows the whole docstring of a method, but not that of an attribute.
        is_method = inspect.isfunction(getattr(thing, _name_of(member), None))
        description = text.partition("\n\n")[0] if is_method else text
        if thing is api.Machine:  # an adapter does not implement a machine
            description = description.removeprefix(_REQUIRED)
        if description:
            yield f"- `{member}`: {' '.join(description.split())}"


def _public_members(cls: type) -> list[tuple[str, str]]:
    """Return what `members_of` yields, without the members that only Acked calls."""
    internal = _INTERNAL_MEMBERS.get(cls.__name__, "").split()
    members = {_name_of(member): (member, text) for member, text in members_of(cls)}
    assert members.keys() >= set(internal), f"{cls.__name__} lacks a member of _INTERNAL_MEMBERS"
    return [member for name, member in members.items() if name not in internal]


def _name_of(member: str) -> str:
    return re.match(r"(?:async )?(\w+)", member)[1]


def members_of(cls: type) -> Iterator[tuple[str, str]]:
    """Yield how each public member is written, and its docstring."""
    body = ast.parse(inspect.getsource(cls)).body[0].body
    for node, following in itertools.pairwise((*body, None)):
        text = following.value.value if isinstance(following, ast.Expr) else ""
        match node:
            case (
                ast.AnnAssign(target=ast.Name(id=name))
                | ast.FunctionDef(name=name)
                | ast.AsyncFunctionDef(name=name)
            ) if name not in _ONLY_MEMBERS.get(cls.__name__, (name,)):
                continue
            case ast.AnnAssign(target=ast.Name(id=name), value=value) if text and issubclass(
                cls, msgspec.Struct
            ):
                yield f"{name} = {ast.unparse(value)}" if value else name, text
            case ast.Assign(targets=[ast.Name(id=name)]) if issubclass(cls, enum.Enum):
                yield name, text
            case ast.AnnAssign(target=ast.Name(id=name), value=value) if text:
                yield (f"{name} = {_default(cls, name)}", text) if value else (name, _REQUIRED + text)
            case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name) if (
                name[0] != "_" or name == "__init__"
            ):
                member = getattr(cls, name)
                required = _REQUIRED * getattr(member, "__isabstractmethod__", False)
                yield _signature(member) if callable(member) else name, required + (member.__doc__ or "")


def _default(cls: type, name: str) -> str:
    """Return the default of an attribute, without the fields of a struct, which have their own section."""
    value = getattr(cls, name)
    return f"{type(value).__name__}()" if isinstance(value, msgspec.Struct) else repr(value)


def _signature(function: object) -> str:
    text = plugins.spell_method(function).replace("def ", "").replace("self, ", "").replace("(self)", "()")
    return re.sub(r"<([\w.]+): '?\w+'?>", r"\1", text)  # the default is a member of an enum
