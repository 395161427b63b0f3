# shellcheck shell=sh disable=SC2154 # scripts/check sets the variables
# The part of scripts/check that needs only CPU time: linters, type checkers and other builds. The first failure ends it.

# missing skips a check for want of a tool or commit.
missing() {
	if [ "${WORKMANAGER_E2E_SKIP:-}" = fail ]; then
		echo "MISSING: $1"
		exit 1
	fi
	skip "$1"
}

# go_tool NAME adds a Go program of .ci/tools to PATH. Installing it needs no root.
go_tool() {
	variable=$(.ci/install "$1") || return
	PATH=${variable#PATH=}
}

say gofmt
unformatted=$(gofmt -l main.go node jobs ec2 web sync scripts 2>/dev/null || true)
if [ -n "$unformatted" ]; then
	echo "gofmt would change:"
	echo "$unformatted"
	exit 1
fi

say go vet
go vet ./... # without the module scripts/compare/river, which would download River

say staticcheck
if go_tool staticcheck; then
	staticcheck ./...
else
	missing 'staticcheck is not installed'
fi

say 'generated kernels: up to date, and correct in an emulator'
(cd jobs/hash/hashchain/_asm && go vet . && go test -count=1 .) # it reads files of another module, which the test cache does not notice
for kernels in avx512 avx512x2 avx2 single blocks; do
	go run -C jobs/hash/hashchain/_asm . $kernels -out "$work/$kernels.s" -stubs "$work/$kernels.go" -pkg hashchain
	for kind in s go; do # the first line names the command
		tail -n +2 "$work/$kernels.$kind" >"$work/new"
		tail -n +2 "jobs/hash/hashchain/${kernels}_amd64.$kind" | cmp - "$work/new" || {
			echo "jobs/hash/hashchain/${kernels}_amd64.$kind is out of date: run go generate ./jobs/hash/hashchain"
			exit 1
		}
	done
done

say 'kernels with CPU features disabled'
for off in cpu.avx512f=off cpu.avx512f=off,cpu.bmi2=off cpu.avx512f=off,cpu.avx2=off; do
	GODEBUG=$off go test -vet=off -short ./jobs/hash/hashchain
done

# setup.sh deploys on Linux on arm64 by default. go vet sees each file of that platform, on this machine or for macOS.
say 'the types of all packages and their tests on arm64, for Linux and macOS'
go run ./scripts/typecheck linux arm64
go run ./scripts/typecheck darwin arm64

# go vet compiles all imports, which is slow for the EC2 SDK. So this omits the tests, and
# in a package that imports the SDK all but the platform files. --long checks everything.
say 'go vet for macOS on arm64: the packages with platform files'
find ec2 jobs node sync web -name '*_other.go' | sed 's|/[^/]*$||' | sort -u | while read -r dir; do
	export GOOS=darwin GOARCH=arm64
	files=$(go list -f "{{range .GoFiles}}$dir/{{.}} {{end}}" "./$dir")
	if go list -deps "./$dir" | grep -qxF "$ec2_sdk"; then
		files=$(ls "$dir"/*_other.go)
	fi
	# shellcheck disable=SC2086 # split into files
	go vet -gcflags=all="$unoptimised" $files
done

say 'hashing without assembly'
go test -vet=off -tags purego ./jobs/hash/hashchain

if [ "$long" = yes ]; then
	say 'arm64 build'
	GOARCH=arm64 go build -gcflags=all="$unoptimised" -o /dev/null .

	say 'macOS build and vet'
	GOOS=darwin GOARCH=arm64 go build -gcflags=all="$unoptimised" -o /dev/null .
	GOOS=darwin GOARCH=arm64 go vet -gcflags=all="$unoptimised" ./...

	say 'a worker without assembly'
	go test -vet=off -tags purego ./jobs/hash/hashworker
fi

# Exit status 3 means that something was found; any other but 0, that the database cannot be reached.
say govulncheck
if go_tool govulncheck; then
	status=0
	timeout 300 govulncheck ./... >"$work/log" 2>&1 || status=$?
	case $status in
	0) tail -n 1 "$work/log" ;;
	3)
		cat "$work/log"
		exit 1
		;;
	*) skip "govulncheck: $(tail -n 1 "$work/log")" ;;
	esac
else
	missing 'govulncheck is not installed'
fi

say shellcheck
if command -v shellcheck >/dev/null 2>&1; then
	shellcheck -x scripts/check scripts/repeat scripts/package scripts/container/build scripts/packaging/*.sh scripts/*.sh scripts/setup/*.sh scripts/deploy/*.sh .ci/run .ci/install .ci/github-env node/tests/e2e/testdata/guest/*
	for stand in node/tests/e2e/testdata/deploy/*; do
		case $(head -n 1 "$stand") in '#!/bin/sh') shellcheck "$stand" ;; esac
	done
else
	missing 'shellcheck is not installed'
fi

say actionlint
if command -v actionlint >/dev/null 2>&1; then
	actionlint .github/workflows/*.yml
else
	missing 'actionlint is not installed'
fi

# The clients' modules are linted, and both they and the joined files are type-checked. The test of
# scripts/joinclients checks that the joined files are current.
say 'the Python client: ruff and mypy'
if command -v ruff >/dev/null 2>&1; then
	ruff check --config .ci/ruff.toml --no-cache web/clients/source/python web/clients/setup.py web/client/examples/*.py node/tests/e2e/testdata/shop.py \
		node/tests/e2e/testdata/clients/c*.py node/tests/e2e/testdata/clients/installed node/tests/optiontest/testdata/*.py scripts/compare node/tests/e2e/testdata/monitoring \
		node/tests/e2e/stops/testdata
	ruff format --config .ci/ruff.toml --no-cache --diff web/clients/source/python web/clients/setup.py web/client/examples/*.py node/tests/e2e/testdata/shop.py \
		node/tests/e2e/testdata/clients/c*.py node/tests/e2e/testdata/clients/installed node/tests/optiontest/testdata/*.py scripts/compare node/tests/e2e/testdata/monitoring \
		node/tests/e2e/stops/testdata
else
	missing 'ruff is not installed'
fi
if command -v mypy >/dev/null 2>&1; then
	mypy --strict --python-version 3.9 --cache-dir "$work/mypy" web/clients/source/python web/clients/*.py web/client/examples/*.py \
		node/tests/e2e/testdata/shop.py scripts/compare/*.py
else
	missing 'mypy is not installed'
fi

say 'the Django backend: ruff and mypy'
if command -v ruff >/dev/null 2>&1; then
	ruff check --config .ci/ruff.toml --no-cache --target-version py311 web/clients/workmanager_django node/tests/e2e/testdata/django_site
	ruff format --config .ci/ruff.toml --no-cache --target-version py311 --diff web/clients/workmanager_django node/tests/e2e/testdata/django_site
else
	missing 'ruff is not installed'
fi
if [ -n "${WORKMANAGER_E2E_DJANGO:-}" ]; then
	# Django has few annotations, so mypy infers what it can from the source.
	"$WORKMANAGER_E2E_DJANGO" -m mypy --strict --follow-untyped-imports --allow-untyped-calls --cache-dir "$work/mypy" web/clients/workmanager_django
else
	missing 'mypy for the Django backend: set WORKMANAGER_E2E_DJANGO to a Python interpreter with Django 6 and mypy'
fi

say 'the Celery transport: ruff and mypy'
if command -v ruff >/dev/null 2>&1; then
	ruff check --config .ci/ruff.toml --no-cache web/clients/workmanager_celery node/tests/e2e/testdata/celery_site
	ruff format --config .ci/ruff.toml --no-cache --diff web/clients/workmanager_celery node/tests/e2e/testdata/celery_site
else
	missing 'ruff is not installed'
fi
if [ -n "${WORKMANAGER_E2E_CELERY:-}" ]; then
	# Celery and kombu have no types, and kombu's lazy imports defeat inference.
	"$WORKMANAGER_E2E_CELERY" -m mypy --strict --disable-error-code import-untyped --allow-subclassing-any --cache-dir "$work/mypy" web/clients/workmanager_celery
else
	missing 'mypy for the Celery transport: set WORKMANAGER_E2E_CELERY to a Python interpreter with Celery and mypy'
fi

say 'the JavaScript client and the typed modules of the dashboard: eslint and tsc'
if [ -n "${WORKMANAGER_E2E_NPM:-}" ]; then
	modules=$WORKMANAGER_E2E_NPM/node_modules
	"$modules/.bin/eslint" --config .ci/eslint.config.mjs --max-warnings 0 web/clients/source/javascript node/tests/e2e/testdata/clients/c*.mjs node/tests/e2e/testdata/clients/installed \
		node/tests/optiontest/testdata/*.mjs scripts/compare/*.mjs node/tests/e2e/testdata/monitoring/*.mjs node/tests/e2e/stops/testdata/*.mjs
	"$modules/.bin/tsc" --noEmit --allowJs --checkJs --strict --skipLibCheck --target es2026 --lib es2026 --module node20 \
		--typeRoots "$modules/@types" --types node web/clients/source/javascript/*.mjs web/clients/*.mjs scripts/compare/*.mjs
	typed=$(grep -l '^// @ts-check' web/assets/*.js)
	# shellcheck disable=SC2086 # split into files
	"$modules/.bin/eslint" --config .ci/eslint.config.mjs --max-warnings 0 $typed
	# htm reads its values from "arguments", so the strict type of htm.bind(h) would take none.
	# shellcheck disable=SC2086
	"$modules/.bin/tsc" --noEmit --allowJs --strict --strictBindCallApply false --target es2022 --lib es2022,dom,dom.iterable --module es2022 $typed
else
	missing 'eslint and tsc: set WORKMANAGER_E2E_NPM to a directory with the npm packages of .ci/tools'
fi
