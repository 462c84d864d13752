# thems-jobs: `make` lists the targets.
SHELL := /bin/bash
.DEFAULT_GOAL := help
PYTEST := .venv/bin/pytest
# pytest enters the sandbox by itself. Other tools are started in it.
SANDBOX := python3 $(CURDIR)/tests/support/sandbox.py
SEEDS ?= 20000
LAB_CACHE ?= $(CURDIR)/.cache/lab
export THEMS_LAB_CACHE := $(LAB_CACHE)
# The downloads of pip and uv stay in the checkout, too.
export XDG_CACHE_HOME := $(CURDIR)/.cache
# With this set, every command would recompile all modules, which takes most of its time.
unexport PYTHONDONTWRITEBYTECODE

help: ## this list
	@grep -hE '^[a-z0-9-]+:.*## ' $(MAKEFILE_LIST) | sed -E 's/^([a-z0-9-]+):[^#]*## /\1\t/' | expand -t 18

demo: ## build a shop in the lab and scale it for an event: make demo [WOOCOMMERCE=FOLDER] [EVERYTHING=1]
	@resources/demo.sh

# Lab tests mostly wait, so they run in parallel with the other parts. All parts run, even if one fails.
# They take longest, and start first only with --old-file: make would fill both jobs while it installs again.
PARTS := test-lab check docs test-fast test-integration test-python313 test-payu test-groovy test-simulation test-jenkins
test: needs-test venv-dev ## the tests of every commit, as in CI (root for the lab part)
	@$(MAKE) --no-print-directory --jobs 2 --keep-going --output-sync=target \
		--old-file=venv-dev --old-file=packages-dev $(PARTS) \
		|| { echo "make test: some parts failed. Search the output for Error."; exit 1; }
	@echo "make test: all parts passed."

needs-test:
	@echo "This installs Debian packages (root; no service is started) and a virtual environment in .venv, then runs"
	@echo "lint and types, unit tests, integration tests, the Jenkins steps, the simulation, and tests"
	@echo "in a temporary lab (root, 2 cores, 8 GiB of memory, 6 GiB of disk): about 45 minutes."
	@echo "Two parts run at a time; each prints its output when it ends."
	@why=$$(sh resources/bootstrap/machines.sh) || echo "$$why The other parts run with the installed packages."

check: venv-dev check-php ## lint and types: ruff, mypy, ansible-lint, shellcheck, and check-php
	.venv/bin/ruff check .
	.venv/bin/ruff format --check .
	.venv/bin/mypy
	@if command -v shellcheck >/dev/null; then shellcheck resources/*.sh resources/bootstrap/*.sh resources/ansible/roles/*/files/*.sh .ci/run; \
	else echo "NOT RUN: shellcheck is not installed, and you are not root"; fi
	cd resources/ansible && LC_ALL=C.UTF-8 PATH="$(CURDIR)/.venv/bin:$$PATH" $(SANDBOX) ansible-lint --offline -q

check-php: packages-dev ## PHP's syntax check and phpcs (`phpcbf` fixes most findings); WPCS and PHPStan if installed
	@if command -v phpcs >/dev/null; then set -e; \
		find resources -name '*.php' -print0 | xargs -0 -n 1 php -l >/dev/null; phpcs -q; \
		if phpcs -i | grep -q WordPress; then cd resources/wordpress/plugins/thems-payu; phpcs -q; \
		else echo "NOT RUN: phpcs on the PayU plugin; install the WordPress Coding Standards (WPCS)"; fi; \
	else echo "NOT RUN: php-codesniffer is not installed, and you are not root"; fi
	@if command -v phpstan >/dev/null && [ -n "$$WOOCOMMERCE" ]; then \
		WOOCOMMERCE=$$(realpath "$${WOOCOMMERCE##*:}") phpstan analyse --memory-limit=2G; \
	else echo "NOT RUN: PHPStan on the PayU plugin; install it, and run: make check-php WOOCOMMERCE=FOLDER"; fi

docs: venv-dev ## build the searchable site in dist/docs; to read it: .venv/bin/mkdocs serve
	.venv/bin/mkdocs build

generate: venv-dev ## regenerate the reference pages and JSON Schemas in docs/reference
	.venv/bin/python -m tests.support.generated_docs

test-fast: venv-dev ## unit tests, within a minute: no network, no root
	$(PYTEST) -q -n 2 --dist worksteal --durations=15 tests/unit

test-integration: venv-dev ## clients, jobs and roles against real servers; reports in a real browser
	$(PYTEST) -q -n 3 --dist loadfile --no-loadscope-reorder --durations=15 -m 'not nightly' tests/integration

test-python313: venv-dev ## the tests of the Python clients again, on Python 3.13 as on Debian 13
	@sh resources/bootstrap/python313.sh; case $$? in \
	0) .cache/python313/venv/bin/pytest -q -n 2 --dist loadfile -m python313 tests/integration;; \
	3) echo "NOT RUN: the client tests on Python 3.13; install python3.13 or micromamba";; \
	*) exit 1;; esac

test-phpunit: packages-dev
	@if command -v phpunit >/dev/null; then $(SANDBOX) phpunit --do-not-cache-result --bootstrap tests/payu/unit/bootstrap.php tests/payu/unit; \
	else echo "NOT RUN: phpunit is not installed, and you are not root"; fi

test-payu: venv-dev test-phpunit ## PayU payments in a real shop, against a fake PayU that injects faults
	$(PYTEST) -q tests/payu
	@[ -n "$(WOOCOMMERCE)" ] || echo "NOT RUN: the tests that need WooCommerce; run: make test-payu WOOCOMMERCE=FOLDER"

test-groovy: packages-dev ## the Jenkins steps under Jenkins' own engine, and their lint
	@if command -v mvn >/dev/null; then $(SANDBOX) mvn -q -B -ntp -Dstyle.color=never -Dmaven.repo.local=$(CURDIR)/.cache/maven \
		-f tests/groovy/pom.xml test && echo "make test-groovy: passed."; \
	else echo "NOT RUN: maven is not installed, and you are not root"; fi

golden: venv-dev ## update the golden XML of Jenkins' jobs, once you have checked the differences
	GOLDEN=write $(PYTEST) -q tests/unit/project/test_job_definitions.py

test-simulation: venv-dev ## planner and runner in a simulated world with faults and kills (five minutes)
	$(PYTEST) -q -n 2 --durations=15 -m 'not nightly' tests/simulation

test-lab: venv-dev ## tests on lab VMs (root)
	@if why=$$(sh resources/bootstrap/machines.sh); then $(PYTEST) -q --durations=15 -m 'not nightly' tests/lab; \
	else echo "NOT RUN: tests/lab, which starts lab VMs. $$why"; fi
	@echo "NOT RUN: the nightly tests: faults, recovery, upgrades, exhaustive runs; run: sudo make test-all"

test-all: venv-dev packages-bench ## all tests and benchmarks, in shards; continues if stopped: make test-all WOOCOMMERCE=FOLDER (root, over a day)
	@exec setpriv --pdeathsig TERM .venv/bin/python -m tests.support.run_all $(SHARDS) # it stops if make is killed

# The others in tests/lab/database use MariaDB's own commands.
PERCONA_TESTS := $(addprefix tests/lab/database/test_database_,replace.py partition.py recover.py restore.py)
test-percona: export THEMS_TEST_PERCONA := 1
test-percona: export THEMS_LAB_CACHE := $(LAB_CACHE)-percona
test-percona: venv-dev ## the database's lab tests on Percona XtraDB Cluster 8.4, from Percona's repository (root)
	@why=$$(sh resources/bootstrap/machines.sh) || { echo "NOT RUN: the lab tests with Percona XtraDB Cluster. $$why"; exit 0; }; \
	.venv/bin/python -m tests.lab.percona; case $$? in 0) $(PYTEST) -q $(PERCONA_TESTS);; 3) ;; *) exit 1;; esac

PROXYSQL_TESTS := $(addprefix tests/lab/database/test_,database_event.py database_partition.py database_recover.py database_replace.py proxysql.py)
test-proxysql: venv-dev ## the database's lab tests behind a real ProxySQL: THEMS_TEST_PROXYSQL=FILE.deb (root)
	@if [ ! -f "$$THEMS_TEST_PROXYSQL" ]; then echo "NOT RUN: the lab tests with ProxySQL. Set THEMS_TEST_PROXYSQL to its .deb file for Debian 13."; \
	elif why=$$(sh resources/bootstrap/machines.sh); then $(PYTEST) -q $(PROXYSQL_TESTS); \
	else echo "NOT RUN: the lab tests with ProxySQL. $$why"; fi

# Jenkins sets JENKINS_URL in the environment of its agents, so only the command line counts.
test-jenkins: ## against a real controller: make test-jenkins JENKINS_URL=https://... (docs/getting-started/jenkins.md)
	@if [ "$(origin JENKINS_URL)" = "command line" ]; then sh resources/bootstrap/venv.sh && \
		JENKINS_URL="$(JENKINS_URL)" $(PYTEST) -q tests/jenkins --timeout 1800; \
	else echo "NOT RUN: tests/jenkins needs a Jenkins; run: make test-jenkins JENKINS_URL=https://..."; fi

test-s3: ## check the S3 features that we need: make test-s3 S3_URL=https://... S3_USER=... S3_KEY_FILE=...
	@sh resources/bootstrap/venv.sh
	S3_URL="$(S3_URL)" S3_USER="$(S3_USER)" S3_KEY_FILE="$(S3_KEY_FILE)" S3_CA_FILE="$(S3_CA_FILE)" \
		S3_REGION="$(S3_REGION)" $(PYTEST) -q tests/s3

simulate: venv-dev ## as many simulated schedules as you like: make simulate SEEDS=100000
	THEMS_SEEDS=$(SEEDS) $(PYTEST) -q -s tests/simulation/test_schedules.py tests/simulation/test_concurrent_runs.py --timeout 86400

bench: venv-dev packages-bench ## benchmarks, printed as ratios (root for the lab part)
	$(PYTEST) -q -s tests/bench --timeout 3600

packages: ## the Debian packages that the lab needs (root)
	@sh resources/bootstrap/debian-packages.sh python3-venv

packages-dev: ## ... and those that the tests need (root)
	@sh resources/bootstrap/debian-packages.sh python3-venv age chromium fonts-dejavu-core shellcheck ssh-audit haproxy socat curl \
		maven default-jdk-headless php-bcmath php-cli php-codesniffer php-curl php-fpm php-gd php-imagick icc-profiles-free libgs-common php-mbstring php-mysql php-xml git nginx apache2-bin fuse3 python3-fusepy tcc etcd-server mariadb-server phpunit rsyslog goaccess pebble pdns-server pdns-backend-bind pdns-backend-geoip bind9-dnsutils

packages-bench:
	@sh resources/bootstrap/debian-packages.sh apache2-bin wrk varnish qemu-system-x86 qemu-utils genisoimage fdisk

venv: packages
	@sh resources/bootstrap/venv.sh --no-dev

venv-dev: packages-dev
	@sh resources/bootstrap/venv.sh

DIST ?= dist
package: venv-dev ## the wheel, with all resources and its pinned requirements, and the PayU plugin for any WooCommerce shop
	.venv/bin/uv build --wheel --quiet --out-dir $(DIST)
	.venv/bin/uv export --quiet --frozen --no-dev --no-emit-project --no-header --output-file $(DIST)/requirements.txt
	.venv/bin/python -m zipfile -c $(DIST)/thems-payu.zip resources/wordpress/plugins/thems-payu
	@ls $(DIST)

release: venv-dev ## build the packages and tag them; refuses unless make test-all has passed on this code
	@.venv/bin/python -m tests.support.release

pot: ## regenerate the PayU plugin's template for translators (needs gettext)
	cd resources/wordpress/plugins/thems-payu && xgettext --from-code=UTF-8 --no-wrap --no-location --foreign-user \
		--package-name=thems-payu --add-comments=translators -k__ -kesc_html__ -o languages/thems-payu.pot */class-*.php

clean: ## take the lab down and remove all build output
	-.venv/bin/thems-jobs lab down --purge
	rm -rf .venv .cache .reports dist .mypy_cache .ruff_cache .pytest_cache .hypothesis

.PHONY: help demo test check check-php docs generate golden test-fast test-integration test-python313 test-phpunit test-payu test-groovy test-simulation test-lab test-all test-percona test-proxysql test-jenkins test-s3 simulate bench packages packages-dev packages-bench venv venv-dev package release pot clean
