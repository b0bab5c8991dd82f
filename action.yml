name: Labrys
description: Run labrys with the privileges that it needs, and keep its reports
inputs:
  run:
    description: "Commands for bash, e.g. `labrys test --system ./my-db`. The step fails unless they exit with 0"
    required: true
  binaries:
    description: Directory with the labrys and labrys-store binaries. By default, the action downloads or builds them
    default: ""
  files:
    description: Files and directories to upload besides the reports, histories and logs in labrys-runs, one per line
    default: ""
  artifact:
    description: Name of the artifact. By default, it is labrys-runs, with the number of the job in a matrix
    default: ""
  namespaces:
    description: Whether to allow namespaces. `labrys test`, `labrys sim` and `labrys gate` need them; `labrys check` does not
    default: "true"
runs:
  using: composite
  steps:
    - name: Choose the programs
      id: programs
      shell: bash
      env:
        BINARIES: ${{ inputs.binaries }}
      run: |
        if [ -n "$BINARIES" ]; then
          realpath "$BINARIES" >> "$GITHUB_PATH"
          exit
        fi
        echo "$RUNNER_TEMP/labrys" >> "$GITHUB_PATH"
        # The cache key is a hash of the sources.
        cd "$GITHUB_ACTION_PATH"
        files=$(find . -type f -not -path './.git/*' -not -path './target/*' -print0 | sort -z | xargs -0 sha256sum)
        echo "key=labrys-$RUNNER_OS-$RUNNER_ARCH-$(sha256sum <<< "$files" | cut -c 1-16)" >> "$GITHUB_OUTPUT"

    - name: Restore the programs
      id: cache
      if: inputs.binaries == ''
      uses: actions/cache/restore@v5
      with:
        path: ${{ runner.temp }}/labrys
        key: ${{ steps.programs.outputs.key }}

    - name: Get the programs
      if: inputs.binaries == '' && steps.cache.outputs.cache-hit != 'true'
      shell: bash
      env:
        CARGO_TARGET_DIR: ${{ runner.temp }}/labrys-target
        # These two values are empty if they are expanded inside `run`, so pass them as environment variables.
        REPOSITORY: ${{ github.action_repository }}
        REF: ${{ github.action_ref }}
      run: |
        mkdir -p "$RUNNER_TEMP/labrys"
        # If the ref is a tag with a release, download its programs. Otherwise, build them from source.
        archive="$GITHUB_SERVER_URL/$REPOSITORY/releases/download/$REF/labrys-${REF#v}-$(uname -m)-linux.tar.gz"
        if curl -sfL "$archive" | tar -xzC "$RUNNER_TEMP/labrys" --strip-components 2 --wildcards '*/bin/*' 2> /dev/null; then
          exit
        fi
        if ! command -v rustup > /dev/null; then
          curl --proto '=https' --tlsv1.2 -sSf https://sh.rustup.rs | sh -s -- -y --profile minimal --default-toolchain none
          export PATH="$HOME/.cargo/bin:$PATH"
        fi
        rustup toolchain install stable --profile minimal
        cd "$GITHUB_ACTION_PATH"
        cargo +stable build --release --locked -p labrys
        cp "$CARGO_TARGET_DIR/release/labrys" "$CARGO_TARGET_DIR/release/labrys-store" "$RUNNER_TEMP/labrys"

    # Save the cache before the run, because a violation fails the job, and failed jobs save no cache.
    - name: Save the programs
      if: inputs.binaries == '' && steps.cache.outputs.cache-hit != 'true'
      uses: actions/cache/save@v5
      with:
        path: ${{ runner.temp }}/labrys
        key: ${{ steps.programs.outputs.key }}

    # This step ignores errors. If a prerequisite is still missing afterwards, `labrys test` reports it.
    - name: Allow namespaces
      if: inputs.namespaces == 'true'
      shell: bash
      run: |
        if ! command -v ip > /dev/null || ! command -v iptables > /dev/null; then
          sudo apt-get update && sudo apt-get install --yes iproute2 iptables || true
        fi
        if [ -e /proc/sys/kernel/apparmor_restrict_unprivileged_userns ]; then
          sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0 || true
        fi

    - name: Run
      shell: bash
      run: ${{ inputs.run }}

    # Each job needs its own name, or its upload fails.
    - name: Name the artifact
      id: artifact
      if: always()
      shell: bash
      env:
        NAME: ${{ inputs.artifact || (strategy.job-total > 1 && format('labrys-runs-{0}', strategy.job-index)) || 'labrys-runs' }}
      run: echo "name=$NAME" >> "$GITHUB_OUTPUT"

    # A failed cluster test keeps its run in its own package.
    - name: Keep the reports of packages
      if: always()
      uses: actions/upload-artifact@v6
      with:
        name: ${{ steps.artifact.outputs.name }}-packages
        path: |
          ./*/**/labrys-runs/*/*Z-*/*.toml
          ./*/**/labrys-runs/*/*Z-*/history.jsonl
          ./*/**/labrys-runs/*/*Z-*/verdict.json
          ./*/**/labrys-runs/*/*Z-*/report/**/*
          ./*/**/labrys-runs/*/*Z-*/logs/*.log
          ./*/**/labrys-runs/*/*Z-*/nodes/*/command*.log
          ./*/**/labrys-runs/*/*Z-*/internal/*.json
        if-no-files-found: ignore

    # Only files that Labrys masks as it writes them are listed. The nodes' data and configuration, and the copies of your programs, stay behind.
    - name: Keep the files
      if: always()
      uses: actions/upload-artifact@v6
      with:
        name: ${{ steps.artifact.outputs.name }}
        path: |
          labrys-runs/index.html
          labrys-runs/gate.json
          labrys-runs/*/runs.json
          labrys-runs/*/campaign.toml
          labrys-runs/*/*Z-*/*.toml
          labrys-runs/*/*Z-*/history.jsonl
          labrys-runs/*/*Z-*/verdict.json
          labrys-runs/*/*Z-*/report/**/*
          labrys-runs/*/*Z-*/logs/*.log
          labrys-runs/*/*Z-*/nodes/clients.log
          labrys-runs/*/*Z-*/nodes/*/commands.log
          labrys-runs/*/*Z-*/nodes/*/command-*.log
          labrys-runs/*/*Z-*/nodes/*/job.log
          labrys-runs/*/*Z-*/internal/*.json
          labrys-runs/*/*Z-*/internal/schedule.jsonl
          labrys-runs/*/*Z-*/internal/nemesis-journal.jsonl
          labrys-runs/*/*Z-*/internal/*.log
          labrys-runs/*/*Z-*/first-run/test.toml
          labrys-runs/*/*Z-*/first-run/history.jsonl
          labrys-runs/*/*Z-*/first-run/verdict.json
          labrys-runs/*/*Z-*/first-run/internal/*.json
          ${{ inputs.files }}
        if-no-files-found: ignore
