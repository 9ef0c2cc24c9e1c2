# The runners of GitHub that are newer than actionlint.
self-hosted-runner:
  labels: [ubuntu-26.04, ubuntu-26.04-arm]
