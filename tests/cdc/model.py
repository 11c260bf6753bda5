"""Random work on three nested tables without foreign keys, and the documents that their rows have to make."""

from tests.cdc.sinks import child, root

SCHEMA = """
create table orders (id int primary key, n int, big text);
create table lines (id int primary key, order_id int, n int);
create table notes (id int primary key, order_id int, line_id int, n int);
alter table orders alter big set storage external
"""
NOTES = child("notes", "id n", "line_id", Type="Map")
TABLES = [root("orders", "id n big", EmbeddedTables=[child("lines", "id n", "order_id", EmbeddedTables=[NOTES])])]


def statement(rand, keys, truncations=0.005):
    """truncations: their share. Each one wipes out the evidence of earlier mistakes."""
    a, b, c = (rand.randrange(keys) for _ in range(3))
    n, name = rand.randrange(10**6), rand.choice(["orders", "lines", "notes"])
    values = {"orders": f"{n}, repeat('{n} ', {rand.choice([1, 600])})", "lines": f"{b}, {n}"}.get(name)
    values = values or f"coalesce((select order_id from lines where id = {b}), {c}), {b}, {n}"
    if rand.random() < truncations:
        return f"truncate {name}"
    return rand.choice([
        *[f"insert into {name} values ({a}, {values}) on conflict (id) do update set n = excluded.n"] * 5,
        f"update {name} set n = n + 1 where id between {a} and {a + 5}",
        f"update {name} set id = {b} where id = {a} and not exists (select from {name} where id = {b})",
        f"update lines set order_id = {rand.choice([b, b, 'null'])} where id = {a}",
        f"update notes set line_id = {b}, order_id = (select order_id from lines where id = {b}) where id = {a}",
        f"delete from {name} where id = {a}",
    ])  # fmt: skip


def expected(sql):
    orders = {str(id): {"id": id, "n": n, "big": big, "lines": []} for id, n, big in sql("select * from orders")}
    lines = {}
    for id, order, n in sql("select * from lines order by id"):
        if str(order) in orders:
            orders[str(order)]["lines"].append(lines.setdefault((order, id), {"id": id, "n": n, "notes": {}}))
    for id, order, line, n in sql("select * from notes"):
        if (order, line) in lines:
            lines[order, line]["notes"][str(id)] = {"id": id, "n": n}
    return orders


def stored(target):
    found = target.documents("Orders/")
    return {id: each | {"lines": sorted(each["lines"], key=lambda line: line["id"])} for id, each in found.items()}
