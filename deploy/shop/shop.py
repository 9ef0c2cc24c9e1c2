"""A tea shop with logins, carts, a rate limit and a queue of orders, all in the Redis at $REDIS_URL.

The site:    flask --app shop run
The worker:  celery --app shop.jobs worker
"""

import json
import os
import socket
import time
import uuid

import celery
import flask
import flask_limiter
import flask_session
import kombu.exceptions
import redis

REDIS_URL = os.environ.get("REDIS_URL", "redis://localhost:6379")
HOST = os.environ.get("SHOP_HOST", socket.gethostname())
PRICES = {"Assam": 4, "Sencha": 6, "Oolong": 7}

store = redis.Redis.from_url(REDIS_URL, decode_responses=True)

app = flask.Flask(__name__)
app.config.update(SESSION_TYPE="redis", SESSION_REDIS=redis.Redis.from_url(REDIS_URL), SESSION_COOKIE_SAMESITE="Lax",
                  PERMANENT_SESSION_LIFETIME=1800)
flask_session.Session(app)
limiter = flask_limiter.Limiter(lambda: flask.session.get("user", ""), app=app, storage_uri=REDIS_URL)

jobs = celery.Celery("shop", broker=REDIS_URL)
jobs.conf.update(task_acks_late=True, broker_connection_max_retries=None,
                 broker_transport_options={"visibility_timeout": 30})


@jobs.task(autoretry_for=[redis.ConnectionError], retry_backoff=True)
def ship(user, order_id):
    """May run twice, like any job of a queue, so it records only the first run."""
    time.sleep(2)
    store.hsetnx(f"shipped:{user}", order_id, HOST)


@app.before_request
def require_login():
    if flask.request.method == "POST" and flask.request.endpoint != "log_in" and "user" not in flask.session:
        return flask.redirect("/")
    return None


@app.get("/")
def show(message=None):
    user = flask.session.get("user")
    cart, orders, shipped = (store.hgetall(f"{kind}:{user}") if user else {} for kind in ("cart", "orders", "shipped"))
    orders = [(json.loads(items), shipped.get(order_id)) for order_id, items in sorted(orders.items(), reverse=True)]
    return flask.render_template("shop.html", host=HOST, user=user, prices=PRICES, cart=cart, orders=orders,
                                 message=message)


@app.post("/login")
def log_in():
    """A real shop would ask for a password."""
    flask.session["user"] = flask.request.form["name"].strip()[:40] or "guest"
    app.session_interface.regenerate(flask.session)
    return flask.redirect("/")


@app.post("/logout")
def log_out():
    flask.session.clear()
    return flask.redirect("/")


@app.post("/add/<any(Assam, Sencha, Oolong):tea>")
@limiter.limit("10 per minute")
def add(tea):
    store.hincrby(f"cart:{flask.session['user']}", tea)
    return flask.redirect("/")


@app.post("/order")
def order():
    user, order_id = flask.session["user"], f"{int(time.time())}-{uuid.uuid4()}"

    def move_cart(pipeline):
        items = pipeline.hgetall(f"cart:{user}")
        pipeline.multi()
        if items:
            pipeline.hset(f"orders:{user}", order_id, json.dumps(items))
            pipeline.hdel(f"cart:{user}", *items)

    ship.delay(user, order_id)  # First, so that a failure leaves no order without its job.
    store.transaction(move_cart, f"cart:{user}")
    return flask.redirect("/")


@app.errorhandler(429)
def slow_down(_error):
    return show("You can add ten packs a minute."), 429


@app.errorhandler(500)
def apologize(error):
    if not isinstance(error.original_exception, (redis.ConnectionError, kombu.exceptions.OperationalError)):
        return error
    return f'<meta http-equiv="refresh" content="2; url=/">Host {HOST} cannot reach its Redis server.', 503
