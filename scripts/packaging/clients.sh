#!/bin/sh
# usage: scripts/packaging/clients.sh FOLDER vX.Y.Z      writes the Python wheel and the npm tarball to FOLDER
set -eu
unset CDPATH
out=$(cd "$1" && pwd) version=${2#v}
root=$(cd "$(dirname "$0")/../.." && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cp -R "$root/web/clients/." "$root/LICENSE" "$work"
cd "$work"

# A commit without a tag has a pseudo-version, and its packages keep the source's release number.
release=$(sed -n 's/^version = "\(.*\)"$/\1/p' pyproject.toml)
if echo "$version" | grep -Eq '[-.][0-9]{14}-[0-9a-f]{12}'; then
	version=$release
fi
if [ "${version%%[-+]*}" != "$release" ]; then
	echo "warning: the packages get version $version, but the source is release $release" >&2
fi

# PEP 440 allows only a few suffixes, so any other becomes a local version.
if echo "$version" | grep -Eqx '[0-9.]+(-(alpha|beta|rc)\.?[0-9]+)?'; then
	python_version=$(echo "$version" | sed -E 's/-alpha\.?/a/; s/-beta\.?/b/; s/-rc\.?/rc/') # so that __version__ equals the wheel's version
else
	python_version=${version%%[-+]*}.dev0+$(echo "${version#*[-+]}" | tr '+-' '..')
fi
npm_version=${version%%+*}

# stamp FILES PREFIX VERSION replaces the release number after PREFIX, in the files whose names match the pattern FILES.
stamp() {
	find . -name node_modules -prune -o -name "$1" -print | while read -r file; do
		sed "s/^$2\"$release\"/$2\"$3\"/" "$root/web/clients/$file" >"$file"
	done
}
stamp pyproject.toml 'version = ' "$python_version"
stamp '*.py' '__version__ = ' "$python_version"
stamp package.json '  "version": ' "$npm_version"
stamp '*.mjs' 'export const VERSION = ' "$npm_version"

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
