# Each target needs nothing but make on a fresh Debian or Ubuntu. As root it installs what is missing; an ordinary user
# is told what to install.
#
#   make verify ARGS="--mode sync --seed 7"     options for `acked verify`
#   make test PYTEST_ARGS="-k schema"           options for pytest
#   make test PYTHON=python3.12                 another Python (3.11 to 3.14)
#   make vm ARGS="--mode sync"                  the same as `make verify`, on three virtual machines (as root)

ifneq ($(shell uname -s),Linux)
$(error Acked needs Linux. Run it in a virtual machine or a container)
endif
ifneq ($(and $(filter vm test-vm,$(MAKECMDGOALS)),$(filter-out x86_64,$(shell uname -m))),)
$(error Acked's virtual machines need an x86-64 host. `make verify` does not)
endif

SHELL := /bin/bash
ARGS ?=
PYTEST_ARGS ?=
VENV := .venv
RUN := $(VENV)/bin/python -m

# Tests on real processes wait most of the time, so they get more workers than there are cores.
WORKERS ?= $(shell echo $$(($$(nproc) + 2)))
PYTEST := pytest --numprocesses $(WORKERS)

# Tests start thousands of interpreters. Without bytecode, each would compile Acked again.
unexport PYTHONDONTWRITEBYTECODE

.PHONY: install verify test test-system test-long test-newest test-vm docs databases grouping black-box probe-table \
	test-planted-bugs test-known-bad planted-bugs known-bad track-record reference schemas constraints vm clean

install:
	@.ci/host run
	@.ci/host venv $(VENV)

# Adds an extra of pyproject.toml to the environment: `make install-databases` adds the drivers.
install-%:
	@.ci/host venv $(VENV) $*

verify: install
	@$(VENV)/bin/python .ci/verify.py $(ARGS)

# The quick tests, and some real runs of the main job (tests/conftest.py).
test: install-test
	@.ci/host test
	$(RUN) ruff check .
	$(RUN) ruff format --check .
	$(RUN) mypy
	$(RUN) $(PYTEST) --target test $(PYTEST_ARGS)

# All other tests. They need database servers, a browser and more time.
test-system: install-test-system
	@.ci/host test-system
	$(RUN) harness system install mysql 8.4.2
	$(RUN) $(PYTEST) --target test-system $(PYTEST_ARGS)

# What the two targets above leave out: the rest of each sweep, and new examples (tests/support/effort.py).
test-long: install-test-system
	@.ci/host test-system
	@.ci/host databases
	$(RUN) harness system install mysql 8.4.2
	ACKED_LONG=1 $(RUN) $(PYTEST) $(PYTEST_ARGS)

# A selection on conda-forge's Python 3.14, which lacks some of the system calls that other builds have.
test-newest: install-test
	@.ci/host run
	@.ci/newest $(PYTEST_ARGS)

# Injectors, planted bugs and the cluster's life on virtual machines (as root).
test-vm: install-test
	@.ci/host run
	@ACKED_VM=1 .ci/vm $(RUN) pytest --verbose --durations=10 tests/system/vm $(PYTEST_ARGS)

# Searches for each planted bug, and checks that the correct store passes: ARGS="--bug NAME".
test-planted-bugs: install
	$(RUN) tests.support.campaigns.planted_bugs $(ARGS)

# Checks that each fault scenario fails with its known-bad configurations: ARGS="--system redis --repeat 3".
test-known-bad: install-databases
	$(RUN) tests.support.campaigns.known_bad $(ARGS)

docs: install-docs
	$(RUN) sphinx --quiet --fail-on-warning docs build/docs
	@echo "The documentation: build/docs/index.html"

# Installs the real databases and runs each known issue of the track record once (as root). A second call resumes.
databases: install-databases
	@.ci/host databases
	$(RUN) tests.support.campaigns.track_record --install --third-party --resume runs/databases $(ARGS)

# Writes the table of docs/explanation/track-record.md from the last `make databases`.
track-record: install
	$(RUN) tests.support.pages.track_record docs/explanation/track-record.md < runs/databases/batch.json

# How well the findings of each planted bug fall into one group: ARGS="BUG BUG".
grouping: install-test
	@$(RUN) tests.support.campaigns.grouping runs/grouping $(ARGS)

# Searches for the planted bugs, and writes their table into docs/explanation/planted-bugs.md: ARGS="--backend local".
planted-bugs: install
	set -o pipefail; $(RUN) tests.support.campaigns.planted_bugs --json $(ARGS) | $(RUN) tests.support.pages.planted_bugs docs/explanation/planted-bugs.md

# Measures the known-bad configurations, and writes their table into docs/explanation/planted-bugs.md (as root).
# A second call resumes. ARGS="quiet reference" measures only that host and that system.
known-bad: install-databases
	@.ci/host test-system
	$(RUN) tests.support.pages.known_bad docs/explanation/planted-bugs.md runs/known-bad $(ARGS)

# Checks simulated runs with and without node events, and prints the tables of docs/explanation/verdicts.md: ARGS="RUNS FIRST".
black-box: install-test
	@$(RUN) tests.support.campaigns.black_box $(or $(ARGS),5000)

# Probes every shipped system as root, and writes the table of docs/explanation/probe.md. It resumes: ARGS="DIRECTORY NAME...".
probe-table: install-databases
	@$(RUN) tests.support.pages.probe $(or $(ARGS),results/measured)

# Writes the generated parts of docs/reference again, after a change of commands, faults, workloads or settings.
reference: install-databases
	$(RUN) tests.support.pages.reference

# Writes the published JSON schemas again, after a change of the records.
schemas: install
	for file in docs/schemas/*.json; do $(RUN) harness list schemas $$(basename $$file .json) > $$file || exit; done

# Pins the newest version of every package in .ci/constraints.txt. They must fit the oldest Python that we support,
# which is Debian 12's 3.11.2. Some packages refuse it, and accept a later 3.11.
constraints:
	@PYTHON=$${PYTHON:-/usr/bin/python3.11} .ci/host constraints

vm: install
	@.ci/vm $(RUN) harness verify --backend vagrant $(ARGS)

clean:
	rm -rf $(VENV) .cache build dist *.egg-info .mypy_cache .pytest_cache .ruff_cache .hypothesis
	find . -name __pycache__ -type d -prune -exec rm -rf {} +
