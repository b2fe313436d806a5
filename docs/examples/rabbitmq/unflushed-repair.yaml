# The first power cut makes the server repair meta.dets. The second comes before the repaired file is flushed.
name: unflushed-repair
system: ./system.py:RabbitSystem
nodes: 1
mode: quorum
time_limit_s: 3
steps:
  - {wait: {acknowledged: 50}, within_s: 60}
  - {power-cut: {at: truncated, file: "*/meta.dets", within_s: 29}, target: n1, as: first}
  - heal: first
  - {power-cut: {at: flush, after: renamed, file: "*/meta.dets", within_s: 29}, target: n1, as: second}
  - heal: second
  - sleep: 2
