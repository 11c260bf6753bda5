"""Rewrites a LINQ query (`from ... where ... select`) as the equivalent chain of methods, as a C# compiler does.

A lambda receives only one item. So when a query has several variables in scope, for example after `let` or a second
`from`, the item becomes an object with one member for each variable. For example,
`from o in docs let t = o.Total select t` becomes `docs.Select(o => new { o, t = o.Total }).Select(item => item.t)`.
"""

from __future__ import annotations

from pynori.linq import ast


def as_methods(query: ast.Query) -> ast.Expression:
    """The same query as calls of Select, Where and the like, each at the place of its clause."""
    first = query.clauses[0]
    assert isinstance(first, ast.From), "the parser begins a query there"
    chain = _Chain(first)
    for clause in query.clauses[1:]:
        chain.add(clause)
    chain.call("Select", query.place, chain.lambda_over_item(query.value))
    return chain.expression


class _Chain:
    """The calls so far, and the variables that the next clause may name."""

    def __init__(self, first: ast.From) -> None:
        self.expression = first.source
        self.names: tuple[str, ...] = (first.name,)

    def call(self, method: str, place: ast.Place, *arguments: ast.Expression) -> None:
        self.expression = ast.Invocation(ast.Access(self.expression, method, place), arguments, place)

    def lambda_over_item(self, body: ast.Expression, *more: str) -> ast.Lambda:
        """Return a lambda with this body, whose parameters are the current item and those in `more`."""
        if len(self.names) == 1:
            return ast.Lambda((*self.names, *more), body, body.place)
        return ast.Lambda(("$item", *more), body, body.place, self.names)

    def declare(self, name: str, place: ast.Place, value: ast.Expression | None = None) -> ast.Lambda:
        """Return a lambda that adds the variable `name` to the item.

        Its value is `value`, or else a second parameter.
        """
        members: dict[str, ast.Expression] = {variable: ast.Name(variable, place) for variable in self.names}
        members[name] = value or ast.Name("$new", place)
        body = members[name] if len(members) == 1 else ast.NewObject(tuple(members.items()), place)
        function = self.lambda_over_item(body) if value else self.lambda_over_item(body, "$new")
        self.names = tuple(members)
        return function

    def add(self, clause: ast.Clause) -> None:
        """Append the call that one clause stands for."""
        place = clause.place
        match clause:
            case ast.From():
                self.call("SelectMany", place, self.lambda_over_item(clause.source), self.declare(clause.name, place))
            case ast.LetClause():
                self.call("Select", place, self.declare(clause.name, place, clause.value))
            case ast.Where():
                self.call("Where", place, self.lambda_over_item(clause.condition))
            case ast.OrderBy():
                for number, (key, descends) in enumerate(clause.keys):
                    method = "ThenBy" if number else "OrderBy"
                    self.call(method + "Descending" if descends else method, place, self.lambda_over_item(key))
            case ast.Join():
                keys = self.lambda_over_item(clause.outer_key), ast.Lambda((clause.name,), clause.inner_key, place)
                result = self.declare(clause.group or clause.name, place)
                self.call("GroupJoin" if clause.group else "Join", place, clause.source, *keys, result)
            case ast.SelectInto():
                self.call("Select", place, self.lambda_over_item(clause.value))
                self.names = (clause.name,)
            case ast.GroupInto():
                self.call("GroupBy", place, self.lambda_over_item(clause.key), self.lambda_over_item(clause.element))
                self.names = (clause.name,)
