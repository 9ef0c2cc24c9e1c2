"""The rule for Python tests with real processes."""

load("//third_party/bazel:tests.bzl", "sh_test")

_PROGRAMS = ["//services/kv/server:lamppost-kv", "//clients/cli:lamppost"]

PYTHON_TEST_DATA = _PROGRAMS + ["//docs:pages", "//tests/support:python"]

def python_test(name, tags, cases = None, data = [], grpcio = False, timeout = "long"):
    """Runs a module of this package with unittest.

    Args:
      name: of the test.
      tags: besides `integration`. CONTRIBUTING.md lists them.
      cases: MODULE or MODULE.CLASS. The default is `name`.
      data: the files that the test needs besides its module and PYTHON_TEST_DATA, such as other tests that it imports.
      grpcio: whether the test needs the library of clients/python.
      timeout: as for sh_test.
    """
    cases = cases or name
    client = ["//clients/python:sources"] if grpcio else []
    sh_test(
        name = name,
        timeout = timeout,
        srcs = ["//tests/support:" + ("history_test.sh" if grpcio else "run_test.sh")],
        args = [native.package_name().replace("/", ".") + "." + cases] + ["$(location %s)" % p for p in _PROGRAMS],
        data = [cases.split(".")[0] + ".py"] + data + PYTHON_TEST_DATA + client,
        tags = tags + ["integration"],
    )
