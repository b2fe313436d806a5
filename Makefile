# `make verify`, `make test` and `make vm` need nothing but make on a fresh Debian or Ubuntu: what is missing is installed
# when run as root, and named otherwise.
#
#   make verify ARGS="--mode sync --seed 7"     options for `acked verify`
#   make test PYTEST_ARGS="-k schema"           options for pytest
#   make test PYTHON=python3.12                 another Python (3.11 or newer)
#   make vm ARGS="--mode sync"                  the same as `make verify`, on three virtual machines (as root)

SHELL := /bin/bash
ARGS ?=
PYTEST_ARGS ?=
VENV := .venv
READY := $(VENV)/ready
RUN := $(VENV)/bin/python -m

.PHONY: verify test docs databases test-long kills grouping mutation vm schemas clean
.DELETE_ON_ERROR:

verify: $(READY)
	@.ci/host run
ifeq ($(shell id -u),0)
	$(RUN) harness verify $(ARGS)
else
	@echo "Not root: machines can't lose their power, so those cells are skipped, and left out (--allow-skipped)."
	$(RUN) harness verify --allow-skipped $(ARGS)
endif

test: $(READY)
	@.ci/host test
	$(RUN) ruff check .
	$(RUN) ruff format --check .
	$(RUN) mypy
	.ci/tests $(VENV)/bin/python $(PYTEST_ARGS)

docs: $(READY)
	$(RUN) sphinx --quiet --fail-on-warning docs build/docs
	@echo "The documentation: build/docs/index.html"

# Installs the real databases and runs each case of the track record once (as root). A second call resumes.
databases: $(READY)
	@.ci/host databases
	$(RUN) harness calibrate --install --resume runs/databases.jsonl $(ARGS)

# Compares the shortcut for registers with the full search on 100,000 histories, and reads 100,000 damaged files.
test-long: $(READY)
	ACKED_HISTORIES=100000 ACKED_INPUTS=100000 $(RUN) pytest tests/checkers/linearizability/test_zones.py \
		tests/hostile $(PYTEST_ARGS)

# The harness is killed at random moments of runs on local machines and on hosts, KILLS times on each (as root).
KILLS ?= 250
kills: $(READY)
	@.ci/host test
	ACKED_KILLS=$(KILLS) $(RUN) pytest tests/nodes/ssh/test_killed_harness.py $(PYTEST_ARGS)

# How well the findings of each planted bug fall into one group (docs/causes.md): ARGS="BUG BUG".
grouping: $(READY)
	@$(RUN) tests.detection.grouping runs/grouping $(ARGS)

# Mutation testing of the checkers: ARGS="--minutes 60 --only transactions".
mutation: $(READY)
	$(VENV)/bin/python tests/mutation/mutation.py $(ARGS)

# Writes the published JSON schemas again, after a change of the records.
schemas: $(READY)
	for file in docs/schemas/*.json; do $(RUN) harness schema $$(basename $$file .json) > $$file || exit; done

vm: $(READY)
	@.ci/host vm
	@.ci/vm $(ARGS)

# Rebuilds the environment when pyproject.toml changes. The marker file is written only after a complete install.
$(READY): pyproject.toml
	@PYTHON="$(PYTHON)" .ci/host venv $(VENV)
	@touch $@

clean:
	rm -rf $(VENV) .cache build dist *.egg-info .mypy_cache .pytest_cache .ruff_cache .hypothesis
	find . -name __pycache__ -type d -prune -exec rm -rf {} +
