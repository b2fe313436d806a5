"""Finds each written element in the final state, which is the data read from the primary at the end of the run.

The values of all keys are numbered consecutively, and such a number is a *place*. If the final state is
`{"a": (7, 8), "b": (5, 6, 5)}`, the write b=6 has the place 3. The write b=5 has the place 2, and not 4.
"""

from array import array
from collections.abc import Mapping, Sequence

import numpy as np
from msgspec import Struct

from harness.api.checker import Element
from harness.history.columns import Ints, Mask


class FinalIndex(Struct, frozen=True, kw_only=True):
    """The relation between the rows of a ledger and the places of its final state."""

    place: Ints
    """The place of each row's element, or -1 if the final state lacks it."""
    starts: Ints
    """The first place of each key of the final state, followed by the number of places."""
    is_repeat: Mask
    """Whether a place has the same element as an earlier one."""
    duplicates: tuple[Element, ...]
    """The elements that the final state contains more than once."""
    unwritten: tuple[Element, ...]
    """The elements of the final state that no client wrote."""


def index_final_state(
    final: Mapping[str, Sequence[int]], keys: Sequence[str], key: Ints, value: Ints
) -> FinalIndex:
    """Compare a final state with the columns `key` and `value` of a ledger, whose keys are `keys`."""
    codes = {name: code for code, name in enumerate(dict.fromkeys((*keys, *final)))}
    lengths = np.array([len(values) for values in final.values()], np.int64)
    shown_key = np.repeat(np.array([codes[name] for name in final], np.int64), lengths)
    shown_value = array("q")
    for values in final.values():
        shown_value.extend(values)
    first = _first_occurrences(np.concatenate((shown_key, key)), np.concatenate((shown_value, value)))
    first_of_place, first_of_row = np.split(first, [len(shown_key)])
    place = np.where(first_of_row < len(shown_key), first_of_row, -1)
    was_written = np.zeros(len(shown_key), np.bool_)
    was_written[place[place >= 0]] = True
    is_repeat = first_of_place != np.arange(len(shown_key))
    names = tuple(codes)

    def elements(places: Ints) -> tuple[Element, ...]:
        return tuple((names[shown_key[at]], shown_value[at]) for at in places.tolist())

    return FinalIndex(
        place=place,
        starts=np.append(0, np.cumsum(lengths)),
        is_repeat=is_repeat,
        duplicates=elements(np.unique(first_of_place[is_repeat])),
        unwritten=elements(np.flatnonzero(~was_written[first_of_place])),
    )


def _first_occurrences(key: Ints, value: Ints) -> Ints:
    """Return for each pair of a key and a value the lowest index at which that pair occurs."""
    order = np.lexsort((value, key))  # it is stable, so equal pairs stay in the order of their indexes
    begins_group = np.ones(len(order), np.bool_)
    begins_group[1:] = (np.diff(key[order]) != 0) | (np.diff(value[order]) != 0)
    first = np.empty_like(order)
    first[order] = order[begins_group][np.cumsum(begins_group) - 1]
    return first
