# Acked every night. Save this file as .github/workflows/acked.yml.
# It needs acked/nightly.yaml, acked/requirements.txt, and Settings > Pages > Source: GitHub Actions.
name: acked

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
      - name: Install Acked # and add the packages of your system here
        run: |
          sudo apt-get update
          sudo apt-get install -y --no-install-recommends e2fsprogs iproute2 nftables procps python3-venv gcc libc6-dev python3-dev
          python3 -m venv .venv
          .venv/bin/pip install -r acked/requirements.txt
      - name: Restore the earlier nights
        uses: actions/cache/restore@v6
        with:
          path: nights
          key: nights-${{ env.NIGHT }}
          restore-keys: nights-
      - name: Run the night
        run: sudo .venv/bin/acked nightly acked/nightly.yaml --night "$NIGHT"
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
