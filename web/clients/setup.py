"""Installs workmanager.py as a package, because type checkers ignore the types of a lone module (PEP 561)."""

# mypy: ignore-errors

from pathlib import Path

from setuptools import setup
from setuptools.command.build_py import build_py


class BuildTypedPackages(build_py):
    def build_module(self, module, module_file, package):
        if not package:
            return super().build_module("__init__", module_file, module)
        return super().build_module(module, module_file, package)

    def run(self):
        super().run()
        for init in Path(self.build_lib).glob("*/__init__.py"):
            init.with_name("py.typed").touch()


setup(cmdclass={"build_py": BuildTypedPackages})
