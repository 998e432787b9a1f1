"""Finds places in the source, by default the state machine's, and changes them for the time of a test."""

import ast
import importlib
import inspect
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from operator import attrgetter
from pathlib import Path
from types import CodeType

import sybline.state_machine

PACKAGE = Path(sybline.state_machine.__file__).parent


@dataclass(frozen=True)
class Place:
    path: Path
    function: str  # The qualified name of the outermost function around it.
    node: ast.expr
    package: Path

    @property
    def file(self) -> str:
        return self.path.relative_to(self.package).as_posix()

    def __str__(self) -> str:
        return f"{self.file}:{self.node.lineno}"


def find_places(select, package: Path = PACKAGE) -> list[Place]:
    """Return the expressions inside functions that `select` yields, given each node of the syntax tree."""

    def functions(body, prefix=""):
        for node in body:
            if isinstance(node, ast.ClassDef):
                yield from functions(node.body, f"{prefix}{node.name}.")
            elif isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
                yield prefix + node.name, node

    return [
        Place(path, name, found, package)
        for path in sorted(package.rglob("*.py"))
        for name, function in functions(ast.parse(path.read_text()).body)
        for node in ast.walk(function)
        for found in select(node)
    ]


_span = attrgetter("lineno", "col_offset", "end_lineno", "end_col_offset")


def replaced(place: Place, constant: object):
    """Let the expression at a place be a constant."""
    return edited({place: ast.Constant(constant)})


@contextmanager
def edited(expressions: dict[Place, ast.expr]):
    """Replace the expression at each place."""
    with ExitStack() as undo:
        for place in expressions:
            code = _compile_with(place.path, expressions)
            source = next(each for each in place.path.parents if each.name == "src")
            function = importlib.import_module(".".join(place.path.relative_to(source).with_suffix("").parts))
            for name in place.function.split("."):
                function = vars(function)[name]
                code = _find_code(code, name)
            function = inspect.unwrap(getattr(function, "fget", function))
            undo.callback(setattr, function, "__code__", function.__code__)
            function.__code__ = code
        yield


def _find_code(outer: CodeType, name: str) -> CodeType:
    """Return the code of a class or a function. With type parameters, it stands in a scope of their own."""
    names = (name, f"<generic parameters of {name}>")
    (code,) = (each for each in outer.co_consts if isinstance(each, CodeType) and each.co_name in names)
    return code if code.co_name == name else _find_code(code, name)


def _compile_with(path: Path, expressions: dict[Place, ast.expr]) -> CodeType:
    in_file = {(type(place.node), _span(place.node)): new for place, new in expressions.items() if place.path == path}

    class Edit(ast.NodeTransformer):
        def visit(self, node):
            if isinstance(node, ast.expr) and (new := in_file.get((type(node), _span(node)))):
                return ast.fix_missing_locations(ast.copy_location(new, node))
            return self.generic_visit(node)

    return compile(Edit().visit(ast.parse(path.read_text())), str(path), "exec")
