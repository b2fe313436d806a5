"""What a process prints is sent to the harness as far as that keeps it, and no further."""

from nodes.agent.host import limit_output


def test_the_agent_sends_no_more_output_than_the_harness_keeps() -> None:
    sent: list[tuple[int, int]] = []
    emit = limit_output(lambda event: sent.append((event["stream"], len(event["data"]))), 1)
    for stream, size in [*[(0, 400_000)] * 9, (1, 5), (0, 0)]:
        emit({"event": "output", "process": 1, "stream": stream, "data": b"x" * size})
    assert sent == [*[(0, 400_000)] * 3, (1, 5), (0, 0)], "the harness sees that its limit is passed"
