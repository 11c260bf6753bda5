"""Celery tasks on the folder `shop`. As a program, it sends twelve of them."""

from celery import Celery

import pynori

app = Celery("jobs", broker="filesystem://")
app.conf.broker_transport_options = {"data_folder_in": "queue", "data_folder_out": "queue", "polling_interval": 0.05}
orders = pynori.open("shop").collection("Orders", unique=["number"])


@app.task(name="order")
def order(number):
    id = orders.insert({"number": number})
    orders.update(id, found=orders.count("number = $number", number=number))


if __name__ == "__main__":
    for number in range(12):
        order.delay(number)
