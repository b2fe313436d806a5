# Regenerates the generated parts of the documentation. The results are committed. `make docs` builds the site.

SHELL := /bin/bash
.SHELLFLAGS := -o pipefail -c
PYTHON_M := .venv/bin/python -m
RUN := cd .. && $(PYTHON_M)

unexport PYTHONDONTWRITEBYTECODE

.PHONY: help install reference schemas probe-table track-record vm-report black-box grouping

help:
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  %-14s %s\n", $$1, $$2 }' Makefile

install:
	@../.ci/host run
	@../.ci/host venv .venv test

reference: install ## Update the reference of commands, faults, fields and settings
	$(RUN) tests.support.pages.reference

schemas: install ## Update the JSON schemas
	cd .. && for file in docs/schemas/*.json; do $(PYTHON_M) harness list schemas $$(basename $$file .json) > $$file || exit; done

# A second call resumes. ARGS="DIRECTORY NAME..." selects the results directory and the systems.
probe-table: install ## Print the probe's results for all systems (needs root)
	@$(RUN) tests.support.pages.probe $(or $(ARGS),results/measured)

track-record: install ## Update the track record from the last `make databases`
	$(RUN) tests.support.pages.track_record docs/explanation/track-record.md < runs/databases/batch.json

# If the plan ran in shards, merge them first. ARGS="DIRECTORY" selects another nightly run.
vm-report: install ## Publish the report of the last `make nightly-vm`
	$(RUN) tests.support.pages.single_report $(or $(ARGS),nightly/latest) docs/vm-report.html

# ARGS="RUNS FIRST" sets the number of simulated runs and the first seed.
black-box: install ## Print how verdicts differ with and without node events
	@$(RUN) tests.support.campaigns.black_box $(or $(ARGS),5000)

grouping: install ## Print how well findings are grouped by cause (ARGS="BUG...")
	@$(RUN) tests.support.campaigns.grouping runs/grouping $(ARGS)
