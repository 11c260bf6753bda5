"""A WSGI application on the folder `shop`."""

import os

if os.environ.get("PATCH_FIRST"):
    from gevent import monkey

    monkey.patch_all()

import pynori

orders = pynori.open("shop").collection("Orders", unique=["path"])
orders.count("path = ''")


def application(environ, start_response):
    orders.insert({"path": environ["PATH_INFO"]})
    count = orders.count("path = $path", path=environ["PATH_INFO"])
    start_response("200 OK", [])
    return [b"%d" % count]
