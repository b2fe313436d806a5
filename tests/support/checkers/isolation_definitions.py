"""The isolation levels, defined by trying every execution. Nothing here is shared with the checker."""

from itertools import combinations, permutations


def _written(txn, key):
    return [value for f, k, value in txn.micro if k == key and f != "r"]


def precedes(one, other):
    """Return whether real time, or the order of one client's calls, puts a transaction before another one."""
    if one is other or not one.is_ok:
        return False
    return one.back < other.call or (one.process == other.process and one.back == other.call)


def worlds(txns):
    """Yield what may have happened: all that is acknowledged, and some of what is unknown."""
    ok = [txn for txn in txns if txn.is_ok]
    unknown = [txn for txn in txns if txn.is_info]
    for size in range(len(unknown) + 1):
        for some in combinations(unknown, size):
            yield [*ok, *some]


def carried_out(txn, state):
    """Return the state after a transaction, None if it would have read something else."""
    state = dict(state)
    for f, key, value in txn.micro:
        now = state.get(key, ())
        if f != "r":
            state[key] = (*now, value)
        elif txn.is_ok and list(now) != value:
            return None
    return state


def serializable(txns, realtime=False):
    """Whether the transactions may have happened one after the other, in keeping with an order of time."""

    def some(left, state):
        if not left:
            return True
        for txn in left:
            if realtime and any(precedes(other, txn) for other in left):
                continue
            after = carried_out(txn, state)
            if after is not None and some([other for other in left if other is not txn], after):
                return True
        return False

    return any(some(world, {}) for world in worlds(txns))


def snapshot_isolated(txns):
    """Whether each may have read a snapshot, and none of two concurrent ones wrote what the other did."""

    def some(begun, left, state, commits):
        if not left and not begun:
            return True
        for txn in left:
            after = carried_out(txn, state)
            if after is not None:
                rest = [other for other in left if other is not txn]
                if some([*begun, (txn, after, commits)], rest, state, commits):
                    return True
        for txn, after, since in begun:
            keys = {key for f, key, _ in txn.micro if f != "r"}
            if any(keys & other for other in commits[len(since) :]):
                continue
            rest = [each for each in begun if each[0] is not txn]
            merged = {**state, **{key: after[key] for key in keys}}
            if some(rest, left, merged, (*commits, keys)):
                return True
        return False

    return any(some([], world, {}, ()) for world in worlds(txns))


def read_committed(txns):
    """Return whether some order of commits lets each read begin with a state that an earlier commit left.

    A read may also end with appends of its own transaction, which then fix its place in the list.
    """

    def explains(order):
        states, final = {}, {}
        for txn in order:
            for key in {key for _, key, _ in txn.micro}:
                before, own = final.get(key, []), _written(txn, key)
                known = states.setdefault(key, [[]])
                allowed = [*known, *(before + own[: count + 1] for count in range(len(own)))]
                if txn.is_ok and any(f == "r" and k == key and v not in allowed for f, k, v in txn.micro):
                    return False
                final[key] = before + own
                known.append(final[key])
        return True

    return any(explains(order) for world in worlds(txns) for order in permutations(world))
