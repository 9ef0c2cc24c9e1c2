workspace(name = "lamppost")

load("//third_party/bazel:debian.bzl", "builtin_rules_shell", "debian_rules_cc", "empty_coverage_tools")
load("//third_party/bazel:system.bzl", "system_libraries")

# For Debian's Bazel 4, which downloads nothing. Bazel 9 reads MODULE.bazel instead.

debian_rules_cc(name = "rules_cc")

builtin_rules_shell(name = "rules_shell")

local_repository(
    name = "rules_java",
    path = "/usr/share/bazel/rules/java",
)

local_repository(
    name = "rules_proto",
    path = "/usr/share/bazel/rules/proto",
)

local_repository(
    name = "bazel_skylib",
    path = "/usr/share/bazel/tools/skylib",
)

empty_coverage_tools(name = "remote_coverage_tools")

system_libraries(name = "system")
