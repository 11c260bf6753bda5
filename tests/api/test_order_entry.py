"""An order-entry workload after TPC-C keeps its consistency conditions, with ten terminals on one district."""

import random
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from functools import partial

SEED = 1
TERMINAL_COUNT = 10
TRANSACTIONS_PER_TERMINAL = 10
CUSTOMER_IDS = [f"customers/{number}" for number in range(3)]
STOCK_IDS = [f"stocks/{number}" for number in range(8)]
FIRST_QUANTITY = 1_000


def new_order(session, customer, quantities):
    district = session.get("Districts", "districts/1")
    number = district["next_order"]
    district["next_order"] += 1
    session.put({"customer": customer, "line_count": len(quantities), "is_delivered": False}, id=f"orders/{number}")
    session.put({"order": number}, collection="NewOrders")
    for stock, quantity in quantities.items():
        session.increment("Stocks", stock, quantity=-quantity)
        session.put({"order": number, "stock": stock, "quantity": quantity}, collection="Lines")


def payment(session, customer, quantities):
    amount = sum(quantities.values())
    session.increment("Warehouses", "warehouses/1", paid=amount)
    session.increment("Districts", "districts/1", paid=amount)
    session.increment("Customers", customer, balance=-amount)
    session.put({"customer": customer, "amount": amount}, collection="Payments")


def delivery(session, customer, quantities):
    oldest = session.query("NewOrders", "order by 'order' as long limit 1").first()
    if oldest is None:
        return
    session.delete(oldest)
    order = session.get("Orders", oldest["order"])
    order["is_delivered"] = True
    lines = session.query("Lines", "'order' = $number", number=oldest["order"])
    session.increment("Customers", order["customer"], balance=sum(line["quantity"] for line in lines))


def audit(session, customer, quantities):
    """An inconsistent attempt fails here and runs again. Only a consistent one would raise the error."""
    assert session.where("Orders").count() == session.get("Districts", "districts/1")["next_order"] - 1
    assert session.lazy_count("Orders", "is_delivered = false").value == session.where("NewOrders").count()


def run_terminal(db, seed):
    dice = random.Random(seed)
    for function in dice.choices([new_order, payment, delivery, audit], [4, 3, 2, 1], k=TRANSACTIONS_PER_TERMINAL):
        quantities = {stock: dice.randint(1, 9) for stock in dice.sample(STOCK_IDS, dice.randint(1, 4))}
        db.transaction(partial(function, customer=dice.choice(CUSTOMER_IDS), quantities=quantities))


def test_ten_terminals_keep_the_books_consistent(db):
    db.put("warehouses/1", {"paid": 0}, collection="Warehouses")
    db.put("districts/1", {"paid": 0, "next_order": 1})
    for id in CUSTOMER_IDS:
        db.put(id, {"balance": 0})
    for id in STOCK_IDS:
        db.put(id, {"quantity": FIRST_QUANTITY})
    print("seed", SEED)
    with ThreadPoolExecutor(TERMINAL_COUNT) as terminals:
        list(terminals.map(partial(run_terminal, db), range(SEED, SEED + TERMINAL_COUNT)))

    district = db.get("districts/1")
    payments = list(db.collection("Payments"))
    lines = list(db.collection("Lines"))
    orders = {int(order.id.removeprefix("orders/")): order for order in db.collection("Orders")}
    waiting = sorted(new["order"] for new in db.collection("NewOrders"))
    assert db.get("warehouses/1")["paid"] == district["paid"] == sum(paid["amount"] for paid in payments)
    assert sorted(orders) == list(range(1, district["next_order"]))
    assert waiting == list(range(district["next_order"] - len(waiting), district["next_order"]))
    assert waiting == sorted(number for number, order in orders.items() if not order["is_delivered"])
    assert Counter(line["order"] for line in lines) == {number: order["line_count"] for number, order in orders.items()}
    for id in STOCK_IDS:
        assert db.get(id)["quantity"] == FIRST_QUANTITY - sum(line["quantity"] for line in lines if line["stock"] == id)
    delivered = [line for line in lines if line["order"] not in waiting]
    for id in CUSTOMER_IDS:
        owed = sum(line["quantity"] for line in delivered if orders[line["order"]]["customer"] == id)
        assert db.get(id)["balance"] == owed - sum(paid["amount"] for paid in payments if paid["customer"] == id)
