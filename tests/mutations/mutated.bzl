"""Libraries with deliberate bugs: production sources with a patch applied."""

load("@rules_cc//cc:defs.bzl", "cc_library")

def mutated_library(name, patch, libraries, deps = []):
    """Compiles patched copies of libraries.

    A program that depends on this target uses the copies in place of the originals.

    If the patch no longer applies, the build fails. To change or refresh it: apply it in the working tree
    (with `patch -p1 --merge` if it no longer applies), edit the sources, overwrite the patch file with the
    output of `git diff -U2 services | grep -Ev '^(diff|index) '`, and restore the sources.

    Args:
      name: the name of the library.
      patch: unified diff against the sources, relative to the root of the repository.
      libraries: labels with a colon.
      deps: the other libraries whose headers the sources include.
    """
    sources = [library + "_sources" for library in libraries]
    copies = [name + "/" + library.split(":")[1] + ".cc" for library in libraries]
    commands = [
        "copy=$$(mktemp -d)",
        "cp -L --parents %s $$copy" % " ".join(["$(locations %s)" % source for source in sources]),
        "patch --quiet --fuzz=0 -p1 -d $$copy < $(location %s)" % patch,
    ]
    for i in range(len(libraries)):
        join = "for file in $(locations %s); do echo \"#line 1 \\\"$$file\\\"\"; cat $$copy/$$file; done"
        commands.append(join % sources[i] + " > $(RULEDIR)/" + copies[i])
    native.genrule(
        name = name + "_patched",
        testonly = True,
        srcs = [patch] + sources,
        outs = copies,
        cmd = " && ".join(commands + ["rm -r $$copy"]),
    )
    cc_library(
        name = name,
        testonly = True,
        srcs = copies + ["linked.cc"],
        copts = ["-include", "tests/mutations/mutation.h"],
        deps = [":mutation", "@system//:absl", "@system//:xxhash"] + libraries + deps,
        alwayslink = True,
    )
