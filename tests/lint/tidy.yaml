# The checks of clang-tidy that find bugs. None is about style.
Checks:
  - bugprone-*
  # These mostly report correct code. The project has no exceptions, and the tests assert before they read an optional.
  - -bugprone-easily-swappable-parameters
  - -bugprone-exception-escape
  - -bugprone-implicit-widening-of-multiplication-result
  - -bugprone-narrowing-conversions
  - -bugprone-throwing-static-initialization
  - -bugprone-unchecked-optional-access
  - clang-analyzer-core.*
  - clang-analyzer-cplusplus.*
  - clang-analyzer-deadcode.*
  - clang-analyzer-unix.*
  # Debian's Abseil uses what clang and C++23 deprecate, and GCC builds with the same exception.
  - -clang-diagnostic-deprecated*
  - abseil-duration-conversion-cast
  - abseil-duration-division
  - concurrency-thread-canceltype-asynchronous
  - cppcoreguidelines-slicing
  - misc-definitions-in-headers
  - misc-redundant-expression
  - performance-for-range-copy
  - performance-implicit-conversion-in-loop
  - performance-move-const-arg
  - performance-unnecessary-copy-initialization
WarningsAsErrors: "*"
# With its default budget, the static analyzer takes seconds for each case of GoogleTest.
ExtraArgsBefore: [-Xclang, -analyzer-config, -Xclang, max-nodes=10000]
# Only clang checks annotations such as ABSL_GUARDED_BY.
ExtraArgs: [-Wthread-safety]
CheckOptions:
  bugprone-dangling-handle.HandleClasses: std::basic_string_view;std::span;absl::string_view;absl::Span
  performance-move-const-arg.CheckTriviallyCopyableMove: false
