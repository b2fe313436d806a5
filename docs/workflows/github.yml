# Runs Acked nightly. Save this file as .github/workflows/acked.yml.
# It needs acked/nightly.yaml, acked/nightly-vms.yaml, acked/requirements.txt, and Settings > Pages > Source: GitHub
# Actions. If you do not need virtual machines, delete the job `vms` and the line `needs: vms`.
name: acked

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
        env:
          DEBIAN_FRONTEND: noninteractive
        run: |
          git config --global --add safe.directory "$PWD" # so that the nightly run can record commits
          apt-get install -y --no-install-recommends e2fsprogs fuse3 iproute2 mount nftables procps util-linux \
            python3-venv \
            vagrant vagrant-libvirt libvirt-daemon-system libvirt-clients dnsmasq-base iptables qemu-system-x86 \
            qemu-utils mmdebstrap syslinux fdisk mtools openssh-client
          python3 -m venv .venv
          .venv/bin/pip install -r acked/requirements.txt
      - name: Restore earlier results # the box is not cached, because it contains a private key
        uses: actions/cache/restore@v6
        with:
          path: nightly
          key: nightly-${{ env.RUN_NAME }}
          restore-keys: nightly-
      - name: Run the plan
        run: .venv/bin/acked nightly acked/nightly-vms.yaml --name "$RUN_NAME" --results nightly/vms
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
      - name: Install Acked # and add the packages of your system here
        run: |
          sudo apt-get update
          sudo apt-get install -y --no-install-recommends e2fsprogs fuse3 iproute2 mount nftables procps util-linux \
            python3-venv
          python3 -m venv .venv
          .venv/bin/pip install -r acked/requirements.txt
      - name: Restore earlier results
        uses: actions/cache/restore@v6
        with:
          path: nightly
          key: nightly-${{ env.RUN_NAME }}
          restore-keys: nightly-
      - name: Run the plan
        run: sudo .venv/bin/acked nightly acked/nightly.yaml --name "$RUN_NAME"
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
