"""Fails if an example works at import. The arguments are Markdown pages and Python files.

It also checks the example in the client's docstring.
"""

import ast
import re
import sys
import textwrap
from pathlib import Path

import workmanager

# A script may call these at import, since they only configure its own process.
SETUP = {"Client", "Celery", "FastAPI", "endswith", "ignore_logger", "init"}
SETUP |= {"TracerProvider", "BatchSpanProcessor", "OTLPSpanExporter"}
SETUP |= {"add_span_processor", "set_tracer_provider", "get_tracer"}

# No example may call these at import, not even a fragment.
WORKERS = {"work", "work_async", "serve_forever"}


def calls_at_import(node):
    if isinstance(node, (ast.FunctionDef, ast.AsyncFunctionDef, ast.Lambda)):
        return
    if isinstance(node, ast.If) and ast.unparse(node.test) == "__name__ == '__main__'":
        return
    if isinstance(node, ast.Call):
        yield ast.unparse(node.func).rpartition(".")[2]
    for child in ast.iter_child_nodes(node):
        yield from calls_at_import(child)


def examples(paths):
    """Yield each example's place and source, and whether it is limited to SETUP."""
    yield "the client's docstring", "\n".join(re.findall(r"(?m)^    .*", docstring(workmanager.__file__))), True
    for path in paths:
        text = Path(path).read_text(encoding="utf-8")
        if path.endswith(".py"):
            yield path, text, False  # it may read its settings
        for source in re.findall(r"(?s)```py\w*\n(.*?)```", text):
            yield f"{path}: {source.splitlines()[0]}", source, bool(re.search(r"(?m)^(# \w+\.py$|import )", source))


def docstring(path):
    return ast.get_docstring(ast.parse(Path(path).read_bytes()))


def problems(paths):
    for place, source, is_strict in examples(paths):
        calls = set(calls_at_import(ast.parse(textwrap.dedent(source))))
        if unguarded := (calls - SETUP if is_strict else calls & WORKERS):
            yield f'{place}: move {sorted(unguarded)} under if __name__ == "__main__", or add them to SETUP'


if __name__ == "__main__":
    sys.exit("\n".join(problems(sys.argv[1:])) or 0)
