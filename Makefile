# Run `make help` to list the targets. On Debian or Ubuntu, they need only make and Python 3.15: as root they
# install any missing packages, and otherwise they name them.

ifneq ($(shell uname -s),Linux)
$(error Acked needs Linux. Run it in a virtual machine or a container)
endif
ifneq ($(and $(filter vm nightly-vm test-vm,$(MAKECMDGOALS)),$(filter-out x86_64,$(shell uname -m))),)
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

# The machines under test run this code, and what it imports, with their distribution's Python.
COPIED_TO_MACHINES := nodes/agent nodes/systems/sqlite/server.py $(wildcard nodes/reference/*.py) \
	$(filter-out %/bugs.py,$(wildcard nodes/mirror/*.py))

# Tests start thousands of interpreters. Without bytecode, each would compile Acked again.
unexport PYTHONDONTWRITEBYTECODE

# Under sudo, the tools keep their caches outside the checkout, where the user could not delete them.
ifneq ($(and $(SUDO_UID),$(filter 0,$(shell id -u))),)
CACHES := $(shell echo ~root)/.cache/acked/checkouts/$(shell pwd -P | cksum | tr ' ' -)
export RUFF_CACHE_DIR := $(CACHES)/ruff
export MYPY_CACHE_DIR := $(CACHES)/mypy
export HYPOTHESIS_STORAGE_DIRECTORY := $(CACHES)/hypothesis
export PYTEST_ADDOPTS += -o cache_dir=$(CACHES)/pytest
endif

.PHONY: help verify matrix vm nightly-vm fuzz install test lint coverage compare bench test-system test-long \
	test-conda test-plan test-vagrantfile test-vm test-planted-bugs test-known-bad test-missing-flushes databases \
	soak matrices docs dist constraints clean

##@ Use Acked

help: ## Show this list
	@echo 'Usage: make TARGET [ARGS="--mode sync"] [PYTEST_ARGS="-k x"] [PYTHON=python3.15]'
	@awk -F ':.*## ' '/^##@/ { print "\n" substr($$0, 5) ":" } /^[a-z%-]+:.*## / { sub("%", "EXTRA"); printf "  %-20s %s\n", $$1, $$2 }' Makefile
	@printf '\nRun `make -C docs` to list the targets that regenerate documentation.\n'

verify: install ## Test four replication modes in five fault scenarios
	@$(VENV)/bin/python .ci/verify.py verify $(ARGS)

matrix: install ## Test each replication mode in each fault scenario
	@$(VENV)/bin/python .ci/verify.py matrix $(ARGS)

vm: install ## Run the matrix on three virtual machines (needs root)
	@.ci/vm $(RUN) harness verify --backend vagrant $(ARGS)

nightly-vm: install ## Run the nightly plan on virtual machines (needs root)
	@.ci/vm $(RUN) harness nightly .ci/nightly-vms.yaml $(ARGS)

fuzz: install ## Test random scenarios on the simulator
	@$(RUN) harness fuzz $(ARGS)

install: ## Install Acked into .venv
	@.ci/host run
	@.ci/host venv $(VENV)

install-%: ## Add an extra; install-databases adds the database drivers
	@.ci/host venv $(VENV) $*

##@ Develop Acked

test: install-test ## Run the quick tests
	$(RUN) $(PYTEST) --target test $(PYTEST_ARGS)

lint: install-lint ## Run ruff, import-linter and mypy
	$(RUN) ruff check .
	$(RUN) ruff format --check .
	$(VENV)/bin/lint-imports --no-cache
	$(RUN) mypy
	$(RUN) mypy --python-version 3.11 $(COPIED_TO_MACHINES)

coverage: install-coverage ## Show which lines the quick tests execute
	@.ci/as-user build mkdir -p build
	$(RUN) $(PYTEST) --target test --cov --cov-report=term --cov-report=html $(PYTEST_ARGS)

# ARGS="main --part P" selects the old commit and one part.
compare: install ## Compare the behavior of the working tree with that of a commit
	$(RUN) tests.support.compare $(or $(ARGS),HEAD)

# ARGS="4eceda8d --only check" compares with a commit, and selects benchmarks.
bench: install-test-system ## Time the commands at two sizes
	@.ci/host test-system
	$(RUN) tests.bench $(ARGS)

test-system: install-test-system ## Run the slow tests, with servers and a browser
	@.ci/host test-system
	@.ci/host compose
	$(RUN) harness system install mysql 8.4.2
	$(RUN) $(PYTEST) --target test-system $(PYTEST_ARGS)

test-long: install-test-system install-examples ## Run the long tests, and more random examples
	@.ci/host test-system
	@.ci/host compose
	@.ci/host databases
	@.ci/host examples
	$(RUN) harness system install mongodb 8.3.7
	$(RUN) harness system install mysql 8.4.2
	$(RUN) harness system install valkey 9.1.0
	$(RUN) harness system install postgresql 15.4
	$(RUN) harness system install postgresql 15.8
	$(RUN) harness system install redis 6.2.6
	$(RUN) harness system install redis 7.2.4
	ACKED_LONG=1 $(RUN) $(PYTEST) $(PYTEST_ARGS)

# conda-forge's build lacks some of the system calls that other builds of Python have.
test-conda: install-test ## Run some of the tests on conda-forge's Python
	@.ci/host run
	@.ci/conda-python $(PYTEST_ARGS)

test-plan: install ## Run the examples, the mirror and fuzzing (needs root)
	$(RUN) harness nightly .ci/weekly.yaml --results runs/weekly $(ARGS)

test-vagrantfile: install-test ## Test the Vagrantfile without virtual machines (needs root)
	@.ci/vm $(RUN) pytest tests/nodes/backends/vagrant/test_vagrantfile.py $(PYTEST_ARGS)

test-vm: install-test ## Run the tests that need virtual machines (needs root)
	@.ci/host run
	@ACKED_VM=1 .ci/vm $(RUN) pytest --verbose --durations=10 tests/system/vm $(PYTEST_ARGS)

# ARGS="--bug NAME" selects one bug.
test-planted-bugs: install ## Check that fuzzing finds each planted bug
	$(RUN) tests.support.campaigns.planted_bugs $(ARGS)

# ARGS="--system redis --repeat 3" selects one system, and repeats each run.
test-known-bad: install-databases ## Check that known-bad configurations fail (needs root)
	@.ci/host test-system
	$(RUN) tests.support.campaigns.known_bad $(ARGS)

# ARGS="--bug NAME" selects one bug.
test-missing-flushes: install-databases ## Plant missing flushes in real servers (needs root)
	@.ci/host test-system
	$(RUN) harness system install mongodb 8.3.7
	$(RUN) tests.support.campaigns.missing_flushes $(ARGS)

docs: install-docs ## Build the manual in build/docs
	@.ci/as-user build $(RUN) sphinx --quiet --fail-on-warning docs build/docs
	@echo "Manual: build/docs/index.html"

# The wheel is built from the source distribution, so a file that is missing there is missing from both.
dist: install-dist ## Build the source distribution and the wheel in dist
	@.ci/as-user dist $(RUN) uv build --no-build-logs --no-build-isolation --python $(VENV)/bin/python

# This installs the database servers. A second call resumes the first.
databases: install-databases ## Reproduce the known issues of real databases (needs root)
	@.ci/host databases
	$(RUN) tests.support.campaigns.track_record --install --third-party --resume runs/databases $(ARGS)

soak: install-databases ## Run safe configurations for 20 minutes each (needs root)
	@.ci/host databases
	$(RUN) tests.support.campaigns.track_record --install --third-party --soak 1200 $(ARGS)

# ARGS="--system NAME" selects one system. A second call resumes the first. The host must be idle.
matrices: install-databases ## Run each system's matrix, and tabulate it in the manual (needs root)
	@.ci/host databases
	$(RUN) tests.support.campaigns.matrices $(ARGS)

constraints: ## Pin the newest dependencies in .ci/constraints.txt
	@.ci/host constraints

clean: ## Delete .venv, caches and build output
	rm -rf $(VENV) .cache build dist *.egg-info .mypy_cache .pytest_cache .ruff_cache .hypothesis
	find . -name __pycache__ -type d -prune -exec rm -rf {} +
