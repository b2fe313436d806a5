"""What the settings of a Galera cluster promise, how they lose writes, and what mends that."""

import re
from collections.abc import Iterator, Mapping, Sequence

from msgspec.structs import replace

from harness.api import (
    Deployment,
    IsolationLevel,
    Mode,
    Procedure,
    Remedy,
    Risk,
    ServerSetting,
    SettingError,
    SystemConfig,
    Timer,
    contract_for,
)
from nodes.systems.configuration import is_on
from nodes.systems.mysql.configuration import GALERA, PROVIDER_OPTIONS
from nodes.systems.mysql.remedy import procedure
from nodes.systems.mysql.risks import flush_risks
from nodes.systems.mysql.settings import BaseSettings
from nodes.systems.releases import ReleaseOptions

_PRESETS = {"wsrep_on": "1", "innodb_flush_log_at_trx_commit": "1", "innodb_lock_wait_timeout": "3"}
_TIMERS = {"evs.suspect_timeout": "PT5S", "evs.inactive_timeout": "PT15S"}
_PERIOD = re.compile("P?(?:{0}D)?T?(?:{0}H)?(?:{0}M)?(?:{0}S?)?".format(r"([0-9]*\.?[0-9]+)"))
_REJOIN_S = 40.0
"""Time for a restart, a new view and a state transfer."""
_MANUAL = "https://galeracluster.com/library/documentation/"
_PROVIDER_PATH = f"parameters.{PROVIDER_OPTIONS}"


class GaleraOptions(ReleaseOptions, frozen=True):
    """The settings as a scenario gives them."""

    isolation: IsolationLevel = "serializable"


class GaleraSettings(BaseSettings):
    """The checked settings of a scenario; raises SettingError. `provider` has the user's options for Galera."""

    def __init__(self, config: SystemConfig, options: GaleraOptions) -> None:
        super().__init__(GALERA, config, options, _PRESETS)
        if not is_on(self.parameters.values["wsrep_on"]):
            why = "is not on, so MariaDB runs without Galera. Name all your files, or use --system mariadb"
            raise self.parameters.refusal("wsrep_on", why)
        mode = Mode.SEMI_SYNC_MEMORY if config.nodes[1:] else Mode.ASYNC
        if config.mode is not mode and not self.files:
            raise SettingError(
                "mode", "galera is async on one node, and semi_sync_memory on several", (mode,)
            )
        written = self.parameters.written.get(PROVIDER_OPTIONS, "")
        self.provider: dict[str, str] = dict(re.findall(r"([\w.]+)\s*=\s*([^;\s]*)", written))
        self._no_quorum = [
            name for name in ("pc.ignore_sb", "pc.ignore_quorum") if is_on(self.provider.get(name))
        ]
        self.timers = tuple(map(self._timer, _TIMERS))
        self.ports = options.chosen_ports(server=3306, group=4567, ist=4568, sst=4444)
        # Each new view needs only a majority of the one before. So crashes can leave two members of any number.
        self.contract = replace(
            contract_for(mode, config.nodes),
            promise="on the disk of the one node that clients write to, and in the memory of the current members",
            shrinks=True,
            volatile_replicas=True,
            stale_reads=True,
            eager_replicas=True,
            reconnect_s=_REJOIN_S,
            isolation="read-committed",  # locks are local, and two nodes write while the clients move
        )

    def describe(self, shown: Mapping[str, str]) -> Sequence[ServerSetting]:
        """Return the settings that a node has `shown`. Of the provider's hundred options, only the user's stay."""
        own = {**shown, PROVIDER_OPTIONS: join_options(self.provider)}
        return [*self.parameters.describe(own), ServerSetting("version", shown["version"], "the server")]

    def deployment(self) -> Deployment:
        """Describe the cluster."""
        cluster = f"Cluster: {', '.join(self.contract.nodes)}. Clients write to one node, as behind a proxy."
        return self.parameters.deployment([cluster], self._warnings())

    def risks(self) -> Iterator[Risk]:
        """Yield the risks of these settings, the gravest first."""
        yield from flush_risks(self)
        if self._no_quorum:
            yield Risk(
                setting=PROVIDER_OPTIONS,
                effect=f"With {' and '.join(self._no_quorum)}, a node without a quorum goes on alone.",
                failures=("primary-cut-off", "replicas-down", "primary-paused", "logs-diverge"),
                remedy={
                    _PROVIDER_PATH: join_options(self.provider | dict.fromkeys(self._no_quorum, "false"))
                },
                source=f"{_MANUAL}galera-parameters.html#pc-ignore-sb",
            )
        yield Risk(
            effect="A node that shuts down leaves the quorum, so the last node acknowledges alone. "
            "Stop the clients before you stop the last node but one.",
            failures=("replicas-stopped",),
            source=f"{_MANUAL}weighted-quorum.html",
        )
        yield Risk(
            effect="The other members confirm a commit from memory, and apply it later.",
            failures=("flush-pending", "replicas-down"),
            source=f"{_MANUAL}tech-desc-introduction.html",
        )
        yield Risk(
            effect="Clients that write to several nodes at once can lose updates, and read stale rows."
        )
        yield Risk(effect="An operator may start the cluster anew from a node that is not the most advanced.")

    def procedure(self, remedy: Remedy) -> Procedure:
        """Return the steps of a remedy. A new line of provider options would drop those that Acked left out."""
        found = procedure(self, {path: value for path, value in remedy.items() if path != _PROVIDER_PATH})
        if _PROVIDER_PATH not in remedy:
            return found
        off = join_options(dict.fromkeys(self._no_quorum, "false"))
        steps = (
            ("On every node, run in SQL:", f"SET GLOBAL {PROVIDER_OPTIONS} = '{off}';"),
            (f"On every node, delete these from {PROVIDER_OPTIONS} in the option files:", *self._no_quorum),
        )
        afterwards = (*found.afterwards, "A node without a quorum refuses queries.")
        return replace(found, steps=(*steps, *found.steps), afterwards=afterwards)

    def _timer(self, name: str) -> Timer:
        if not (found := _PERIOD.fullmatch(self.provider.get(name, _TIMERS[name]))):
            raise self.parameters.refusal(PROVIDER_OPTIONS, f"must give {name} as a period, such as PT5S")
        parts = zip(found.groups("0"), (86_400, 3600, 60, 1), strict=True)
        return Timer(name, sum(float(count) * unit_s for count, unit_s in parts))


def join_options(options: Mapping[str, str]) -> str:
    """Return a value for `wsrep_provider_options`."""
    return ";".join(f"{name}={value}" for name, value in options.items())
