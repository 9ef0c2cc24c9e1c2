workspace(name = "lamppost")

load("//third_party/bazel:debian.bzl", "builtin_rules_shell", "debian_rules_cc", "empty_coverage_tools", "system_libraries")

# Everything comes from Debian's packages; nothing is downloaded by Bazel.
# third_party/README.md lists the packages and says why each is here.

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
