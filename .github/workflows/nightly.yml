# Every night: Acked's own plan with its site, every shape and target of the matrix, the long tests, and the real
# databases.
name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency: acked # a night must see the night before it

jobs:
  night:
    runs-on: ubuntu-24.04
    timeout-minutes: 360 # keep the plan's budget well below this
    env:
      NIGHT: ${{ github.run_number }}.${{ github.run_attempt }}
    outputs:
      site: ${{ steps.site.outcome == 'success' && format('site-{0}', env.NIGHT) || '' }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Install Acked
        run: sudo make install install-check
      - name: Restore the earlier nights
        uses: actions/cache/restore@v6
        with:
          path: nights
          key: nights-${{ env.NIGHT }}
          restore-keys: nights-
      - name: Run the night
        run: sudo .venv/bin/acked nightly .ci/nightly.yaml --night "$NIGHT"
      - name: Write the job summary
        if: always()
        run: |
          sudo chown -R "$(id -u)" nights
          cat "nights/$NIGHT/summary.md" >> "$GITHUB_STEP_SUMMARY"
      - name: Save the nights
        if: always()
        uses: actions/cache/save@v6
        with:
          path: nights
          key: nights-${{ env.NIGHT }}
      - name: Upload JUnit and JSON # the runs are uploaded once, as part of the site
        if: ${{ !cancelled() }}
        uses: actions/upload-artifact@v7
        with:
          name: night-${{ env.NIGHT }}
          path: |
            nights/${{ env.NIGHT }}/junit.xml
            nights/${{ env.NIGHT }}/night.json
      - name: Build the site
        id: build
        if: ${{ !cancelled() }}
        run: .venv/bin/acked site nights --out public --trust
      - name: Upload the site
        id: site
        if: ${{ !cancelled() && steps.build.outcome == 'success' }} # half a site must not replace a whole one
        uses: actions/upload-pages-artifact@v5
        with:
          name: site-${{ env.NIGHT }}
          path: public
          retention-days: 7

  pages:
    needs: night
    if: ${{ !cancelled() && needs.night.outputs.site }} # a red night is published too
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
          artifact_name: ${{ needs.night.outputs.site }}

  verify:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
      - run: sudo make install install-check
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

  tests:
    runs-on: ubuntu-24.04
    timeout-minutes: 340
    container:
      image: debian:12
      options: --privileged --init --volume /dev:/dev
    strategy:
      fail-fast: false
      matrix:
        target: [test-long, test-sanitized]
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends ca-certificates git make
      - uses: actions/checkout@v7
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
        system: [postgresql, mariadb, redis, valkey, nats, etcd, zookeeper, litestream]
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends ca-certificates git make
      - uses: actions/checkout@v7
      - run: .ci/host databases && make install-databases
      - name: Run each case ten times # not through make, which turns every exit code into 2
        run: .venv/bin/acked calibrate --install --third-party ${{ matrix.system }} --resume runs/databases.jsonl --repeat 10 --table runs/track-record.md
      - name: Run each safe configuration for 20 minutes
        if: ${{ !cancelled() }}
        run: .venv/bin/acked calibrate --install --third-party ${{ matrix.system }} --resume runs/databases.jsonl --soak 1200
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: track-record-${{ matrix.system }}
          path: | # the link would upload the last run twice
            runs/
            !runs/latest
          if-no-files-found: error
