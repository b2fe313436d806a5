# Runs the plan on virtual machines, and uploads its report. To publish the report as well, choose Settings > Pages >
# Source: GitHub Actions, and set the repository variable ACKED_PAGES to `true`.
name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency: acked # runs must not overlap, because each is compared with the previous one

jobs:
  nightly:
    runs-on: ubuntu-24.04 # x64 runners have KVM
    timeout-minutes: 240 # keep the plan's budget well below this
    container: # Debian 12 with Git and make, because Ubuntu does not package Vagrant
      image: buildpack-deps:bookworm
      options: --privileged --init --cgroupns host --volume /dev:/dev --volume /tmp
    env:
      RUN_NAME: ${{ github.run_number }}.${{ github.run_attempt }}
    outputs:
      report: ${{ steps.upload.outputs.artifact-id }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Let Git read the checkout # so that the nightly run can record the commit
        run: git config --global --add safe.directory "$PWD"
      - name: Restore earlier results
        uses: actions/cache/restore@v6
        with:
          path: nightly
          key: nightly-${{ env.RUN_NAME }}
          restore-keys: nightly-
      - name: Run the plan
        run: make nightly-vm ARGS="--name $RUN_NAME"
      - name: Save the results
        if: always()
        uses: actions/cache/save@v6
        with:
          path: nightly
          key: nightly-${{ env.RUN_NAME }}
      - name: Show the summary
        if: ${{ !cancelled() }}
        run: cat "nightly/$RUN_NAME/summary.md" >> "$GITHUB_STEP_SUMMARY"
      - name: Upload the reports # the other files can contain secrets
        id: upload
        if: ${{ !cancelled() }}
        uses: actions/upload-artifact@v7
        with:
          name: report-${{ env.RUN_NAME }}
          path: |
            nightly/index.html
            nightly/*/report.html
            nightly/*/*/*/report.html
            nightly/${{ env.RUN_NAME }}/junit.xml
            nightly/${{ env.RUN_NAME }}/batch.json
            !nightly/latest

  pages:
    needs: nightly
    if: ${{ !cancelled() && vars.ACKED_PAGES == 'true' && needs.nightly.outputs.report }} # also after a failure
    runs-on: ubuntu-24.04
    permissions:
      pages: write
      id-token: write
    environment:
      name: github-pages
      url: ${{ steps.deploy.outputs.page_url }}
    steps:
      - uses: actions/download-artifact@v8
        with:
          artifact-ids: ${{ needs.nightly.outputs.report }}
          path: public
      - run: find public -type f ! -name '*.html' -delete
      - uses: actions/upload-pages-artifact@v5
        with:
          name: pages-${{ github.run_attempt }}
          path: public
      - id: deploy
        uses: actions/deploy-pages@v5
        with:
          artifact_name: pages-${{ github.run_attempt }}
