# Every night: Acked's own two plans with their history pages, every shape and target of the matrix, the search,
# the self-test, the known-bad configurations, the long tests, the tests on virtual machines, and the real databases.
name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency: acked # a nightly run must see the nightly run before it

jobs:
  vms:
    runs-on: ubuntu-24.04 # x64 runners have KVM
    timeout-minutes: 360 # keep the plan's budget well below this
    container: # Ubuntu has no package of Vagrant
      image: debian:12
      options: --privileged --init --volume /dev:/dev
    env:
      RUN_NAME: ${{ github.run_number }}.${{ github.run_attempt }}-vms
    steps:
      - name: Install what the actions need # without zstd, this job and the next would not share a cache
        run: apt-get update && apt-get install -y --no-install-recommends ca-certificates git make zstd
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Install Acked and Vagrant
        run: |
          git config --global --add safe.directory "$PWD" # so that the nightly run can record commits
          .ci/host vm
          make install
      - name: Restore the earlier nightly runs # the box is not cached, because it holds a private key
        uses: actions/cache/restore@v6
        with:
          path: nightly
          key: nightly-${{ env.RUN_NAME }}
          restore-keys: nightly-
      - name: Run the nightly run
        run: .venv/bin/acked nightly .ci/nightly-vms.yaml --name "$RUN_NAME" --results nightly/vms
      - name: Write the job summary
        if: always()
        run: cat "nightly/vms/$RUN_NAME/summary.md" >> "$GITHUB_STEP_SUMMARY"
      - name: Save the nightly runs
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
    needs: vms # the cache brings its results here, to be published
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
      - name: Restore the earlier nightly runs
        uses: actions/cache/restore@v6
        with:
          path: nightly
          key: nightly-${{ env.RUN_NAME }}
          restore-keys: nightly-
      - name: Run the nightly run
        run: sudo .venv/bin/acked nightly .ci/nightly.yaml --name "$RUN_NAME"
      - name: Write the job summary
        if: always()
        run: |
          sudo chown -R "$(id -u)" nightly
          cat "nightly/$RUN_NAME/summary.md" >> "$GITHUB_STEP_SUMMARY"
      - name: Save the nightly runs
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
    if: ${{ !cancelled() && needs.nightly.outputs.pages }} # a red nightly run is published too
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
          path: | # the link would upload the last run twice
            runs/
            !runs/latest
          if-no-files-found: error

  search:
    runs-on: ubuntu-24.04
    timeout-minutes: 340
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: sudo make install
      - name: Search for an hour, with other seeds each night
        run: .venv/bin/acked fuzz --budget 1h --seed "${GITHUB_RUN_NUMBER}000000"
      - name: Find every planted bug, and get no false positive on the correct store
        if: ${{ !cancelled() }}
        run: .venv/bin/python -m tests.support.campaigns.planted_bugs
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: search
          path: | # the link would upload the last run twice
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
      - name: Catch each known-bad configuration three times
        run: .venv/bin/python -m tests.support.campaigns.known_bad --backend local --system ${{ matrix.system }} --repeat 3
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: known-bad-${{ matrix.system }}
          path: | # the link would upload the last run twice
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
    container: # the cases are about the versions that Debian 12 ships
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
      - name: Run each case ten times # not through make, which turns every exit code into 2
        run: .venv/bin/python -m tests.support.campaigns.track_record --install --third-party ${{ matrix.system }} --repeat 10
      - name: Run each safe configuration for 20 minutes
        if: ${{ !cancelled() }}
        run: .venv/bin/python -m tests.support.campaigns.track_record --install --third-party ${{ matrix.system }} --soak 1200
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: track-record-${{ matrix.system }}
          path: | # the link would upload the last run twice
            runs/
            !runs/latest
          if-no-files-found: error
