# Runs `ferret gate` in your repository: see docs/guides/gates-and-ci.md. Inputs reach the shell only as variables.
name: Ferret gate
description: Installs Ferret, runs a gate policy, annotates failures and uploads the report
inputs:
  package:
    description: >-
      The path or URL of Ferret's tarball for the runner's architecture, x86_64 or aarch64.
      Without it, Ferret is compiled from this action's commit.
    default: ""
  sha256:
    description: The tarball's checksum. A URL requires it.
    default: ""
  policy:
    description: The policy file. The default is gate.toml, or builtin:rabbitmq with `definitions`.
    default: ""
  definitions:
    description: An export of your definitions, for the table of queues and failures
    default: ""
  rabbitmq-conf:
    description: The rabbitmq.conf that belongs to `definitions`
    default: ""
  baseline:
    description: A file from `ferret baseline save`, with which that table is compared
    default: ""
  artifact:
    description: The name of the report's artifact, which must be unique in a workflow run
    default: ferret-report
outputs:
  exit-code:
    description: The exit code of `ferret gate`
    value: ${{ steps.gate.outputs.exit-code }}
  folder:
    description: The folder with report.html, junit.xml and gate.json
    value: ${{ steps.gate.outputs.folder }}
runs:
  using: composite
  steps:
    - id: gate
      shell: bash
      run: bash "$GITHUB_ACTION_PATH/run.sh"
      env:
        FERRET_PACKAGE: ${{ inputs.package }}
        FERRET_SHA256: ${{ inputs.sha256 }}
        FERRET_POLICY: ${{ inputs.policy }}
        FERRET_DEFINITIONS: ${{ inputs.definitions }}
        FERRET_RABBITMQ_CONF: ${{ inputs.rabbitmq-conf }}
        FERRET_BASELINE: ${{ inputs.baseline }}
    - if: ${{ !cancelled() && steps.gate.outputs.folder != '' }}
      uses: actions/upload-artifact@v7
      with:
        name: ${{ inputs.artifact }}
        path: ${{ steps.gate.outputs.folder }}
