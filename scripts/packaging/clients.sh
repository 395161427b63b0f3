#!/bin/sh
# usage: scripts/packaging/clients.sh FOLDER vX.Y.Z      writes the Python wheel and the npm tarball to FOLDER
set -eu
out=$(cd "$1" && pwd) version=${2#v}
root=$(cd "$(dirname "$0")/../.." && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cp -R "$root/web/clients/." "$root/LICENSE" "$work"
cd "$work"

# PEP 440 allows only a few suffixes, so any other becomes a local version.
python_version=$version
if ! echo "$version" | grep -Eqx '[0-9.]+(-(alpha|beta|rc)\.?[0-9]+)?'; then
	python_version=${version%%[-+]*}.dev0+$(echo "${version#*[-+]}" | tr '+-' '..')
fi
sed "s/^version = .*/version = \"$python_version\"/" "$root/web/clients/pyproject.toml" >pyproject.toml
sed "s/\"version\": \"0.0.0\"/\"version\": \"${version%%+*}\"/" "$root/web/clients/package.json" >package.json

build_wheel() {
	for python in python3 /usr/bin/python3; do
		"$python" -c 'import setuptools, pip, wheel; assert int(setuptools.__version__.split(".")[0]) >= 61' 2>/dev/null || continue
		"$python" -m pip wheel --quiet --no-index --no-deps --no-build-isolation --wheel-dir "$out" . >&2
		return
	done
	echo 'not building the Python package: it needs python3 with pip, wheel and setuptools 61 or later' >&2
}
build_wheel

if command -v npm >/dev/null 2>&1; then
	npm install --loglevel=error --include=dev --no-audit --no-fund >&2
	npm pack --loglevel=error --pack-destination "$out" >&2
else
	echo 'not building the JavaScript package: it needs npm' >&2
fi
