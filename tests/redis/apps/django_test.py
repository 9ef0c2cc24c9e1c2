"""Tests Django's Redis cache, and the sessions and pages that it stores. This module is also the Django site."""

import decimal
import uuid

import django
from django.conf import settings
from django.core.cache import cache, caches
from django.http import HttpResponse
from django.test import SimpleTestCase, override_settings
from django.urls import path
from django.views.decorators.cache import cache_page

from cluster import url
from tests.support.nodes import wait_for

BACKEND = "django.core.cache.backends.redis.RedisCache"
settings.configure(
    ALLOWED_HOSTS=["testserver"],
    CACHES={
        "default": {"BACKEND": BACKEND, "LOCATION": url("A", 1)},
        "cache at B": {"BACKEND": BACKEND, "LOCATION": url("B", 1)},
        "sessions": {"BACKEND": BACKEND, "LOCATION": url("A")},
        "sessions at B": {"BACKEND": BACKEND, "LOCATION": url("B")},
    },
    MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware"],
    ROOT_URLCONF=__name__,
    SECRET_KEY="only for this test",
    SESSION_CACHE_ALIAS="sessions",
    SESSION_ENGINE="django.contrib.sessions.backends.cache",
)
django.setup()


def login(request, user):
    request.session.cycle_key()
    request.session["user"] = user
    return HttpResponse()


def logout(request):
    request.session.flush()
    return HttpResponse()


urlpatterns = [
    path("login/<user>", login),
    path("logout", logout),
    path("me", lambda request: HttpResponse(request.session.get("user", "anonymous"))),
    path("report", cache_page(3600)(lambda request: HttpResponse(uuid.uuid4().hex))),
]


class CacheTest(SimpleTestCase):
    def setUp(self):
        cache.clear()

    def test_an_object_arrives_at_the_other_node(self):
        order = {"total": decimal.Decimal("9.90"), "items": ("tea", b"\xff")}
        cache.set("order", order)
        wait_for("B to have the order", lambda: caches["cache at B"].get("order") == order)

    def test_add_keeps_an_existing_value(self):
        self.assertTrue(cache.add("k", "first"))
        self.assertFalse(cache.add("k", "second"))
        self.assertEqual(cache.get_or_set("k", "third"), "first")
        self.assertTrue(cache.delete("k"))
        self.assertFalse(cache.delete("k"))

    def test_many_keys_at_once(self):
        values = {f"k{i}": [i] for i in range(200)}
        cache.set_many(values)
        self.assertEqual(cache.get_many([*values, "absent"]), values)
        cache.delete_many(list(values)[1:])
        self.assertEqual(cache.get_many(values), {"k0": [0]})

    def test_increments_at_both_nodes_add_up(self):
        self.assertRaises(ValueError, cache.incr, "stock")
        cache.set("stock", 10)
        wait_for("B to have the counter", lambda: caches["cache at B"].get("stock") == 10)
        self.assertEqual(cache.incr("stock", 5), 15)
        caches["cache at B"].decr("stock", 2)
        wait_for("both nodes to have the sum", lambda: cache.get("stock") == caches["cache at B"].get("stock") == 13)

    def test_values_expire_unless_they_are_made_permanent(self):
        cache.set_many({"touched": 1, "permanent": 2})
        self.assertTrue(cache.touch("touched", 1))
        self.assertTrue(cache.touch("permanent", None))
        self.assertFalse(cache.touch("absent"))
        cache.set_many({"brief": 3}, timeout=1)
        wait_for("two values to expire", lambda: cache.get_many(["touched", "permanent", "brief"]) == {"permanent": 2})

    def test_clear_renews_cached_pages_and_keeps_the_sessions_in_another_database(self):
        self.client.get("/login/ada")
        report = self.client.get("/report").content
        self.assertEqual(self.client.get("/report").content, report)
        cache.clear()
        self.assertNotEqual(self.client.get("/report").content, report)
        self.assertEqual(self.client.get("/me").content, b"ada")


class SessionTest(SimpleTestCase):
    def visit(self, page, alias, session_key):
        client = self.client_class()
        client.cookies["sessionid"] = session_key
        with override_settings(SESSION_CACHE_ALIAS=alias):
            return client.get(page).content

    def test_a_user_logs_in_at_one_node_and_out_at_the_other(self):
        key = self.client.get("/login/ada").cookies["sessionid"].value
        self.assertEqual(self.visit("/me", "sessions", key), b"ada")
        wait_for("B to have the session", lambda: self.visit("/me", "sessions at B", key) == b"ada")
        self.visit("/logout", "sessions at B", key)
        self.assertEqual(self.visit("/me", "sessions at B", key), b"anonymous")
        wait_for("A to have the logout", lambda: self.visit("/me", "sessions", key) == b"anonymous")
