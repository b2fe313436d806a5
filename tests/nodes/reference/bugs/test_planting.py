"""A planted bug becomes code to run: a copy of the store, loaded beside the store itself."""

import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from harness.api.contract import Mode
from harness.api.planning import Bug, Edit
from harness.api.system import SystemConfig
from harness.errors import SettingError
from nodes.reference.bugs import BUGS
from nodes.source_code import OWN_CODE, load
from nodes.systems import planting
from nodes.systems.planting import EditError, apply_edit, source_tree
from nodes.systems.reference import ReferenceSystem

STORE = Path(OWN_CODE) / "nodes" / "reference"
ANY = BUGS["half-is-a-quorum"]


def system(**settings: Any) -> ReferenceSystem:
    return ReferenceSystem(
        SystemConfig(mode=Mode.QUORUM, nodes=("n1", "n2", "n3"), settings=settings, seed=1)
    )


def bug(edit: Edit) -> Bug:
    return Bug(name="trial", summary="Nothing.", edits=(edit,))


def test_a_variant_differs_from_the_store_only_by_its_edits() -> None:
    package = source_tree(ANY) / "nodes" / "reference"
    names = {path.name for path in STORE.glob("*.py")}
    assert {path.name for path in package.glob("*.py")} == names
    differing = {name for name in names if (package / name).read_text() != (STORE / name).read_text()}
    assert differing == {"rules.py"}
    assert (package.parent / "__init__.py").is_file()


@pytest.mark.parametrize(
    "made",
    [
        "planting.source_with_bug(name)",
        "pool.submit(planting.source_with_bug, name).result()",
    ],
)
def test_the_directory_of_a_variant_ends_with_its_process(made: str) -> None:
    code = (
        "import sys; from concurrent.futures import ProcessPoolExecutor as Pool\n"
        "from nodes.systems import planting\n"
        f"name = sys.argv[1]\nwith Pool(1) as pool: print({made})"
    )
    done = subprocess.run([sys.executable, "-c", code, ANY.name], capture_output=True, text=True, check=True)
    directory = Path(done.stdout.strip())
    assert directory.name.startswith("acked-")
    assert not directory.exists()


@pytest.mark.parametrize(
    "edit,message",
    [
        (Edit("rules.py", "no such line", ""), "rules.py contains this text 0 times"),
        (Edit("rules.py", "return", ""), "rules.py contains this text .* times, instead of once"),
        (Edit("absent.py", "x", "y"), "nodes/reference has no absent.py"),
    ],
)
def test_an_edit_that_does_not_fit_is_refused(edit: Edit, message: str) -> None:
    with pytest.raises(EditError, match=f"trial: {message}"):
        source_tree(bug(edit))


def test_edits_of_one_module_add_up() -> None:
    text = apply_edit(apply_edit("one two", Edit("x", "one", "1")), Edit("x", "two", "2"))
    assert text == "1 2"


def test_a_variant_is_loaded_beside_the_store() -> None:
    code = planting.source_with_bug(ANY.name)
    theirs, ours = load(code, "rules"), load(OWN_CODE, "rules")
    assert ours.__name__ == "nodes.reference.rules"
    assert theirs is not ours
    assert theirs is load(code, "rules")
    # Its modules know each other, not the store's.
    assert load(code, "node").Primary.__module__ == f"{theirs.__name__.partition('.')[0]}.primary"
    assert theirs.Mode is load(code, "settings").Mode is not ours.Mode


def test_a_loaded_variant_survives_the_removal_of_its_directory(tmp_path: Path) -> None:
    package = tmp_path / "nodes" / "reference"
    package.mkdir(parents=True)
    (package / "__init__.py").write_text("")
    (package / "one.py").write_text("from nodes.reference.two import VALUE\n")
    (package / "two.py").write_text("VALUE = 2\n")
    assert load(str(tmp_path), "one").VALUE == 2
    (package / "two.py").unlink()
    assert load(str(tmp_path), "one").VALUE == 2


def test_the_name_of_the_system_includes_the_planted_bug() -> None:
    assert system().name == "reference"
    assert system(bug=ANY.name).name == "reference with the planted bug half-is-a-quorum"


def test_an_unknown_bug_is_refused_with_the_list_of_known_ones() -> None:
    with pytest.raises(SettingError, match="is not a planted bug") as caught:
        system(bug="no-such-bug")
    assert caught.value.field == "bug"
    assert caught.value.allowed == tuple(BUGS)


@pytest.mark.parametrize("value", [["half-is-a-quorum"], True])
def test_the_name_of_a_bug_is_a_text(value: object) -> None:
    with pytest.raises(SettingError, match="bug must be a string"):
        system(bug=value)


def test_a_bug_cannot_be_planted_in_custom_store_code(tmp_path: Path) -> None:
    (tmp_path / "nodes" / "reference").mkdir(parents=True)
    with pytest.raises(SettingError, match="only in the unmodified store"):
        system(bug=ANY.name, code=str(tmp_path))
