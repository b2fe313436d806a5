# Runs Acked's two nightly plans and publishes their reports. The other jobs run the tests that are too slow for
# every push: the full matrix, fuzzing, planted bugs, known-bad configurations, virtual machines and real databases.
name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency: acked # runs must not overlap, because each is compared with the previous one

jobs:
  vms:
    runs-on: ubuntu-24.04 # x64 runners have KVM
    timeout-minutes: 360 # keep the plan's budget well below this
    container: # Ubuntu does not package Vagrant
      image: debian:12
      options: --privileged --init --volume /dev:/dev
    env:
      RUN_NAME: ${{ github.run_number }}.${{ github.run_attempt }}-vms
    steps:
      - name: Install prerequisites # without zstd, this job and the next would not share a cache
        run: apt-get update && apt-get install -y --no-install-recommends ca-certificates git make zstd
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Install Acked and Vagrant
        run: |
          git config --global --add safe.directory "$PWD" # so that the nightly run can record commits
          .ci/host vm
          make install
      - name: Restore earlier results # the box is not cached, because it contains a private key
        uses: actions/cache/restore@v6
        with:
          path: nightly
          key: nightly-${{ env.RUN_NAME }}
          restore-keys: nightly-
      - name: Run the plan
        run: .venv/bin/acked nightly .ci/nightly-vms.yaml --name "$RUN_NAME" --results nightly/vms
      - name: Write the job summary
        if: always()
        run: cat "nightly/vms/$RUN_NAME/summary.md" >> "$GITHUB_STEP_SUMMARY"
      - name: Save the results
        if: always()
        uses: actions/cache/save@v6
        with:
          path: nightly
          key: nightly-${{ env.RUN_NAME }}
      - name: Upload JUnit and JSON
        if: ${{ !cancelled() }}
        uses: actions/upload-artifact@v7
        with:
          name: nightly-${{ env.RUN_NAME }}
          path: |
            nightly/vms/${{ env.RUN_NAME }}/junit.xml
            nightly/vms/${{ env.RUN_NAME }}/batch.json

  nightly:
    needs: vms # this job restores the results of that job from the cache, and publishes them
    if: ${{ !cancelled() }}
    runs-on: ubuntu-24.04
    timeout-minutes: 360 # keep the plan's budget well below this
    env:
      RUN_NAME: ${{ github.run_number }}.${{ github.run_attempt }}
    outputs:
      pages: ${{ steps.upload.outcome == 'success' && format('pages-{0}', env.RUN_NAME) || '' }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Install Acked
        run: sudo make install
      - name: Restore earlier results
        uses: actions/cache/restore@v6
        with:
          path: nightly
          key: nightly-${{ env.RUN_NAME }}
          restore-keys: nightly-
      - name: Run the plan
        run: sudo .venv/bin/acked nightly .ci/nightly.yaml --name "$RUN_NAME"
      - name: Write the job summary
        if: always()
        run: |
          sudo chown -R "$(id -u)" nightly
          cat "nightly/$RUN_NAME/summary.md" >> "$GITHUB_STEP_SUMMARY"
      - name: Save the results
        if: always()
        uses: actions/cache/save@v6
        with:
          path: nightly
          key: nightly-${{ env.RUN_NAME }}
      - name: Upload JUnit and JSON
        if: ${{ !cancelled() }}
        uses: actions/upload-artifact@v7
        with:
          name: nightly-${{ env.RUN_NAME }}
          path: |
            nightly/${{ env.RUN_NAME }}/junit.xml
            nightly/${{ env.RUN_NAME }}/batch.json
      - name: Collect the history pages and the reports # the other files can contain secrets
        id: collect
        if: ${{ !cancelled() }}
        run: |
          mkdir -p public
          cd nightly
          test -f index.html
          find . -maxdepth 5 -type f \( -path ./index.html -o -path ./vms/index.html -o -name report.html \) \
            -exec cp --parents -t ../public {} +
      - name: Upload the pages
        id: upload
        if: ${{ !cancelled() && steps.collect.outcome == 'success' }} # do not publish an incomplete copy
        uses: actions/upload-pages-artifact@v5
        with:
          name: pages-${{ env.RUN_NAME }}
          path: public
          retention-days: 7

  pages:
    needs: nightly
    if: ${{ !cancelled() && needs.nightly.outputs.pages }} # failed runs are published too
    runs-on: ubuntu-24.04
    permissions:
      pages: write
      id-token: write
    environment:
      name: github-pages
      url: ${{ steps.deploy.outputs.page_url }}
    steps:
      - id: deploy
        uses: actions/deploy-pages@v5
        with:
          artifact_name: ${{ needs.nightly.outputs.pages }}

  verify:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: sudo make install
      - name: Verify every mode against every fault
        run: sudo .venv/bin/acked verify --full --seed "$GITHUB_RUN_NUMBER"
      - name: Write the job summary
        if: always()
        run: |
          sudo chown -R "$(id -u)" runs
          cat runs/latest/summary.md >> "$GITHUB_STEP_SUMMARY"
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: report
          path: | # runs/latest is a symbolic link, which would be uploaded as a second copy
            runs/
            !runs/latest
          if-no-files-found: error

  fuzz:
    runs-on: ubuntu-24.04
    timeout-minutes: 340
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: sudo make install
      - name: Fuzz for an hour with new seeds
        run: .venv/bin/acked fuzz --budget 1h --seed "${GITHUB_RUN_NUMBER}000000"
      - name: Check that every planted bug is found and that the correct store passes
        if: ${{ !cancelled() }}
        run: .venv/bin/python -m tests.support.campaigns.planted_bugs
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: fuzz
          path: | # runs/latest is a symbolic link, which would be uploaded as a second copy
            runs/
            !runs/latest
          if-no-files-found: error

  known-bad:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      image: debian:12
      options: --privileged --init --volume /dev:/dev
    strategy:
      fail-fast: false
      matrix:
        system: [reference, redis, postgresql, mariadb, galera]
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends ca-certificates git make
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: .ci/host test-system && make install-databases
      - name: Detect each known-bad configuration three times
        run: .venv/bin/python -m tests.support.campaigns.known_bad --backend local --system ${{ matrix.system }} --repeat 3
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: known-bad-${{ matrix.system }}
          path: | # runs/latest is a symbolic link, which would be uploaded as a second copy
            runs/
            !runs/latest
          if-no-files-found: error

  tests:
    runs-on: ubuntu-24.04
    timeout-minutes: 340
    container:
      image: debian:12
      options: --privileged --init --volume /dev:/dev
    strategy:
      fail-fast: false
      matrix:
        target: [test-long, test-vm]
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends ca-certificates git make
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Allow user namespaces # Ubuntu's kernel refuses them to ordinary users, in containers too
        run: echo 0 > /proc/sys/kernel/apparmor_restrict_unprivileged_userns
      - run: make ${{ matrix.target }} PYTEST_ARGS=--no-unexpected-skips

  databases:
    runs-on: ubuntu-24.04
    timeout-minutes: 340
    container: # the known issues depend on the versions that Debian 12 ships
      image: debian:12
      options: --privileged --init --volume /dev:/dev
    strategy:
      fail-fast: false
      matrix:
        system: [postgresql, mysql, mariadb, galera, redis, valkey, nats, etcd, zookeeper, sqlite, litestream]
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends ca-certificates git make
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: .ci/host databases && make install-databases
      - name: Reproduce each known issue ten times # not through make, which turns every exit code into 2
        run: .venv/bin/python -m tests.support.campaigns.track_record --install --third-party ${{ matrix.system }} --repeat 10
      - name: Run each safe configuration for 20 minutes
        if: ${{ !cancelled() }}
        run: .venv/bin/python -m tests.support.campaigns.track_record --install --third-party ${{ matrix.system }} --soak 1200
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: track-record-${{ matrix.system }}
          path: | # runs/latest is a symbolic link, which would be uploaded as a second copy
            runs/
            !runs/latest
          if-no-files-found: error
