"""A backup shows one point in time, and the tool that restores it refuses what it cannot trust."""

from pathlib import Path
from typing import Any

import pytest

from nodes.reference.backup import Backup
from nodes.reference.files import HostFiles
from nodes.reference.host import ThreadedHost
from nodes.reference.restore import restore_node
from nodes.reference.server import Exit
from nodes.reference.settings import MS, Member, NodeSettings
from nodes.reference.storage import Storage
from tests.support.reference.scripted_cluster import ScriptedCluster

MEMBERS = tuple(Member(name=name, host="-", port=1) for name in ("n1", "n2", "n3"))
BACKUP = Backup(source="disk", index=7, history=[(101, 1, 7)], rows=[["value", "k", [1, 2]]])


def part(cluster: ScriptedCluster, **fields: Any) -> dict[str, Any]:
    answers: list[dict[str, Any]] = []
    cluster.ask("n1", {"op": "backup", **fields}, answers.append)
    cluster.until(lambda: bool(answers), step_ns=MS)
    return answers[0]


def cluster_with_a_write() -> ScriptedCluster:
    cluster = ScriptedCluster(1, part_bytes=50)
    cluster.write("n1")
    cluster.until(lambda: cluster.acks)
    return cluster


def restore(directory: Path, name: str, data: bytes) -> Exit:
    file = directory / "backup"
    file.write_bytes(data)
    host = ThreadedHost(lambda lines: None)
    host.markers = set()
    try:
        return restore_node(NodeSettings(name=name, members=MEMBERS), directory / name, host, file, 5003)
    finally:
        host.close()


def test_a_backup_does_not_change_while_its_parts_are_fetched() -> None:
    cluster = cluster_with_a_write()
    answer = part(cluster)
    text = answer["value"]
    while not answer["end"]:
        cluster.write("n1")
        cluster.run(50 * MS)
        answer = part(cluster, checksum=answer["checksum"], offset=len(text))
        text += answer["value"]
    assert len(cluster.acks) > 1
    assert Backup.decode(text.encode()).rows == [["value", "k", [1]]]


def test_a_backup_cannot_be_continued_after_a_restart_or_another_backup() -> None:
    cluster = cluster_with_a_write()
    first = part(cluster)
    cluster.write("n1")
    cluster.run(50 * MS)
    second = part(cluster)
    assert "interrupted" in part(cluster, checksum=first["checksum"], offset=50)["error"]
    cluster.kill("n1")
    cluster.start("n1")
    cluster.run(100 * MS)
    assert "interrupted" in part(cluster, checksum=second["checksum"], offset=50)["error"]


def test_a_restarted_node_refuses_a_backup_until_it_has_applied_its_log_again() -> None:
    cluster = ScriptedCluster(1, snapshot_kb=1, retain_kb=0)
    for _ in range(40):
        cluster.write("n1")
    cluster.until(lambda: cluster.core("n1").snapshots.current)
    cluster.write("n1")
    cluster.until(lambda: len(cluster.acks) == 41)
    cluster.kill("n1")
    cluster.start("n1")
    cluster.run(100 * MS)
    assert 0 < len(cluster.stored_values("n1")) < 41
    assert "has not applied" in part(cluster)["error"]
    cluster.until(lambda: part(cluster)["ok"])
    assert len(cluster.stored_values("n1")) == 41


@pytest.mark.parametrize("fields", [{"offset": -1}, {"offset": "1"}, {"checksum": 5}, {"offset": 1}])
def test_an_invalid_request_for_a_part_is_refused(fields: dict[str, Any]) -> None:
    assert part(cluster_with_a_write(), **fields)["ok"] is False


def test_restored_nodes_have_the_data_and_agree_on_their_members_and_a_later_epoch(tmp_path: Path) -> None:
    records = []
    for name in ("n1", "n2"):
        assert restore(tmp_path, name, BACKUP.encode().encode()) is Exit.STOPPED
        storage = Storage(
            tmp_path / name, NodeSettings(name=name, members=MEMBERS), files=HostFiles(), identity=""
        )
        recovered = storage.recovered
        storage.close()
        assert (recovered.state.get("k"), recovered.log.last) == ([1, 2], 7)
        assert recovered.meta.current_epoch > 5003
        assert recovered.meta.record
        assert recovered.meta.record.members[name] == recovered.meta.identity
        records.append(recovered.meta.record)
    assert records[0] == records[1]


@pytest.mark.parametrize("size_bytes", [0, 64, -1])
def test_an_incomplete_backup_is_refused(tmp_path: Path, size_bytes: int) -> None:
    assert restore(tmp_path, "n1", BACKUP.encode().encode()[:size_bytes]) is Exit.DAMAGED
    assert not (tmp_path / "n1").exists()


def test_a_restore_does_not_overwrite_data(tmp_path: Path) -> None:
    restore(tmp_path, "n1", BACKUP.encode().encode())
    assert restore(tmp_path, "n1", BACKUP.encode().encode()) is Exit.IN_USE
