/* The depth-first search for an order (Wing and Gong, 1993), with the memo of Lowe (2017).
 *
 * The search takes operations in the order of their calls, as long as the object allows them. When it reaches the
 * return of an operation that it has not taken, it backtracks. Operations with an unknown outcome are optional. A
 * lazy search takes them only at a dead end, and an `eager` search takes them in call order. Each strategy is far
 * faster on some histories.
 *
 * The search never visits a configuration (the operations taken, and the state) twice. It remembers a 128-bit hash
 * of each. Among 10^10 configurations, the chance of a collision is below one in 10^18.
 *
 * A read is taken as soon as it fits, and never later: if any order exists, one exists with the read at this point.
 *
 * If a sequence only grows until a PUT replaces it, its `sources` are the initial value and each PUT. A read of the
 * whole sequence identifies its source. That gives three pruning rules: an append must agree with the outstanding
 * reads of the current source, a PUT must wait for those reads, and an append that a read shows must go to that
 * read's source.
 *
 * The object consists of `cells` and one sequence, and each call of a few instructions; see instructions.py. The
 * search changes the object in place and undoes the changes when it backtracks. It runs without the GIL. Another
 * thread can end it by setting the byte `stop`.
 */
#define Py_LIMITED_API 0x030B0000
#define PY_SSIZE_T_CLEAN
#include <Python.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

/* The opcodes, which act on cell `a` or on `b` numbers of the data from offset `a`. Those up to SAME only read. */
enum code { NEVER, IS, IS_NOT, ONLY, SAME, SET, SWAP, ADD, TAKE, PUSH, PUT, POP, POP_ANY, LOCK, UNLOCK, CODES };
enum status { HOLDS, VIOLATED, OUT_OF_TIME, OUT_OF_MEMORY, STOPPED, LOST, INTERRUPTED };


/* The order in which operations are tried: reads, conditional updates, operations that the next return depends on
 * (unless `eager`), and the rest. */
enum turn { LOOKS, FITTING, LEADING, REST };

#define NONE (-1)
#define LOOK 0x3FFF /* one less than the number of steps between two checks of the clock */

struct instruction {
    int64_t code, a, b, c;
};

struct hash {
    uint64_t x, y;
};

struct undo {
    int64_t cell, value;
};

/* A cache, valid until the next backtrack: in this state, a turn found nothing to take before event `until`. */
struct dry {
    struct hash state;
    int64_t backs;
    int32_t until;
};

#define DRY 64 /* the size of that cache for each turn */

struct frame {
    struct hash state, taken; /* as they were before */
    int64_t undone, dropped; /* how long the logs were before */
    int64_t head, tail, origin;
    int32_t op, at; /* where the search resumes after backtracking: at an event, */
    int32_t source;
    int32_t class; /* with this class of unknown operations, or NONE */
    int32_t forced; /* nothing else need be tried here */
    int32_t turn, due;
};

/* Identical unknown operations, members[first..last), which are taken in call order. */
struct class {
    int32_t first, last, taken;
};

/* The reads of a source, looks[first..last), shortest first. The first `seen` of them have been taken. */
struct source {
    int32_t first, last, seen;
};

struct look {
    int32_t source, op;
    int64_t from, length;
};

/* The state at a dead end: the cells, then the sequence of `length` elements. */
struct end {
    struct hash state;
    int64_t *cells;
    int64_t length;
};

struct search {
    /* the problem */
    const int32_t *events, *call; /* call: the call number of each operation */
    const uint8_t *excused;
    const int64_t *first; /* the first instruction of each call, plus an end marker */
    const struct instruction *instructions;
    const int32_t *data, *source_of; /* source_of: the source of each call, or NONE */
    int64_t n_events, n, n_calls, n_cells, n_data;
    int eager;
    /* limits */
    double until_s, signals_s;
    int64_t memory_limit, most_steps;
    const volatile char *stop;
    /* the object */
    int64_t *cells, filled; /* filled: how many cells are not 0 */
    int32_t *sequence;
    int64_t head, tail, origin; /* origin: the position of the last PUT */
    struct hash state;
    /* derived */
    uint8_t *looks; /* whether a call changes nothing */
    uint8_t *always; /* whether a call succeeds in every state */
    int32_t turn, due; /* the current turn, and the operation that returns next */
    int32_t *returns; /* the event of each operation's return, NONE without */
    int32_t *called; /* the event of its call */
    int32_t *shown; /* for each call, the return of a required operation that makes it, or NONE */
    int32_t *next, *before; /* the events that are left; n_events is both ends */
    struct class *classes;
    int32_t *members, n_classes;
    int plain; /* whether each unknown operation is one instruction at most */
    int counts; /* whether the object is one cell that is only added to */
    int64_t required, optional;
    struct source *sources;
    struct look *looks_at;
    int32_t n_sources, source; /* source: the present one */
    int32_t blamed; /* the latest return of an operation that pruned a path ahead of its turn */
    /* the current path */
    struct frame *frames;
    int64_t depth;
    struct undo *undos;
    int64_t n_undos, undos_room;
    int32_t *dropped;
    int64_t n_dropped;
    struct hash taken;
    struct hash *memo;
    int64_t memo_count, memo_room;
    struct dry dry[LEADING][DRY];
    int64_t backs; /* the number of backtracks so far */
    int known; /* whether this turn skipped an allowed operation because it was tried before */
    /* the result */
    int64_t steps;
    enum status status;
    int32_t stuck, deepest;
    struct end *ends;
    int32_t n_ends, most_ends;
};

static double now_s(void)
{
    struct timespec t;
    clock_gettime(CLOCK_MONOTONIC, &t);
    return (double)t.tv_sec + 1e-9 * (double)t.tv_nsec;
}

static inline uint64_t scrambled(uint64_t x)
{
    x ^= x >> 30;
    x *= 0xBF58476D1CE4E5B9u;
    x ^= x >> 27;
    x *= 0x94D049BB133111EBu;
    return x ^ x >> 31;
}

/* Put a fact into a hash, or take it out again. */
static inline void toggle(struct hash *hash, uint64_t kind, int64_t which, int64_t value)
{
    uint64_t x = scrambled((uint64_t)which * 0x9E3779B97F4A7C15u + kind), y = (uint64_t)value;
    hash->x ^= scrambled(x + y * 0xD1B54A32D192ED03u);
    hash->y ^= scrambled((x ^ 0xA0761D6478BD642Fu) + y * 0xE7037ED1A0B428DBu);
}

enum fact { CELL, PLACE, LENGTH, TAKEN };

static int fail(struct search *s, enum status status)
{
    s->status = status;
    return 0;
}

static int set(struct search *s, int64_t cell, int64_t value)
{
    int64_t old = s->cells[cell];
    if (old == value)
        return 1;
    if (s->n_undos == s->undos_room) {
        int64_t room = 2 * s->undos_room;
        struct undo *undos = realloc(s->undos, sizeof *undos * (size_t)room);
        if (!undos)
            return fail(s, OUT_OF_MEMORY);
        s->undos = undos;
        s->undos_room = room;
    }
    s->undos[s->n_undos++] = (struct undo){cell, old};
    if (old)
        toggle(&s->state, CELL, cell, old);
    if (value)
        toggle(&s->state, CELL, cell, value);
    s->filled += (value != 0) - (old != 0);
    s->cells[cell] = value;
    return 1;
}

static void push(struct search *s, int64_t from, int64_t count)
{
    for (int64_t i = 0; i < count; i++, s->tail++) {
        s->sequence[s->tail] = s->data[from + i];
        toggle(&s->state, PLACE, s->tail - s->origin, s->data[from + i]);
    }
}

static void clear(struct search *s)
{
    for (int64_t i = s->head; i < s->tail; i++)
        toggle(&s->state, PLACE, i - s->origin, s->sequence[i]);
    s->head = s->origin = s->tail;
}

static void pop(struct search *s)
{
    toggle(&s->state, PLACE, s->head - s->origin, s->sequence[s->head]);
    s->head++;
}

static int only(const struct search *s, int64_t from, int64_t count)
{
    if (s->filled != count)
        return 0;
    for (int64_t i = count; i-- > 0;)
        if (!s->cells[s->data[from + i]])
            return 0;
    return 1;
}

static int same(const struct search *s, int64_t from, int64_t count)
{
    if (s->tail - s->head != count)
        return 0;
    for (int64_t i = count; i-- > 0;) /* the end is what changed last */
        if (s->sequence[s->head + i] != s->data[from + i])
            return 0;
    return 1;
}

/* A lock is three cells: holder, hold count and last fence. A call with an unknown outcome has the fence -1, and
 * changes nothing if it is not allowed. */
static int lock(struct search *s, int64_t at, int64_t who, int64_t fence)
{
    int64_t holder = s->cells[at], times = s->cells[at + 1], last = s->cells[at + 2];
    if ((holder && holder != who) || (fence > 0 && fence <= last && !(times && fence == last)))
        return fence < 0;
    return set(s, at, who) && set(s, at + 1, times + 1) && (fence <= 0 || set(s, at + 2, fence));
}

static int unlock(struct search *s, int64_t at, int64_t who, int64_t fence)
{
    int64_t times = s->cells[at + 1];
    if (s->cells[at] != who)
        return fence < 0;
    return set(s, at + 1, times - 1) && (times > 1 || set(s, at, 0));
}

/* Apply a call. Return 0 if the object refuses it or memory runs out; the caller undoes partial changes. */
static int step(struct search *s, int32_t call)
{
    for (int64_t i = s->first[call]; i < s->first[call + 1]; i++) {
        const struct instruction *now = &s->instructions[i];
        int64_t a = now->a, b = now->b;
        int fits = 1;
        switch ((enum code)now->code) {
        case IS: fits = s->cells[a] == b; break;
        case IS_NOT: fits = s->cells[a] != b; break;
        case ONLY: fits = only(s, a, b); break;
        case SAME: fits = same(s, a, b); break;
        case SET: fits = set(s, a, b); break;
        case SWAP: fits = s->cells[a] != b || set(s, a, now->c); break;
        case ADD: fits = set(s, a, s->cells[a] + b); break;
        case TAKE: fits = s->cells[a] > 0 && set(s, a, s->cells[a] - 1); break;
        case PUT: clear(s); push(s, a, b); break;
        case PUSH: push(s, a, b); break;
        case POP:
            fits = s->head < s->tail && s->sequence[s->head] == a;
            if (fits)
                pop(s);
            break;
        case POP_ANY:
            if (s->head < s->tail)
                pop(s);
            break;
        case LOCK: fits = lock(s, a, b, now->c); break;
        case UNLOCK: fits = unlock(s, a, b, now->c); break;
        default: return 0;
        }
        if (!fits)
            return 0;
    }
    return 1;
}

/* Whether the outstanding reads of the sequence are still possible after a call. */
static int heeds(struct search *s, int32_t call, int64_t before)
{
    int64_t code = s->first[call] < s->first[call + 1] ? s->instructions[s->first[call]].code : NEVER;
    if ((code != PUSH && code != PUT) || !s->n_sources)
        return 1;
    const struct source *source = s->source == NONE ? NULL : &s->sources[s->source];
    int32_t home = s->source_of[call];
    if (code == PUT)
        s->source = home;
    else if (home != NONE && home != s->source) {
        int32_t shown = s->shown[s->instructions[s->first[call]].c];
        if (shown > s->blamed)
            s->blamed = shown;
        if (shown != NONE)
            return 0;
    }
    if (!source || source->first + source->seen == source->last)
        return 1;
    const struct look *next = &s->looks_at[source->first + source->seen];
    int fits = code == PUSH && s->tail - s->head <= next->length;
    for (int64_t i = before; fits && i < s->tail; i++)
        fits = s->sequence[i] == s->data[next->from + i - s->head];
    if (!fits && s->returns[next->op] > s->blamed)
        s->blamed = s->returns[next->op];
    return fits;
}

static void see(struct search *s, int32_t op, int32_t one)
{
    int32_t source = s->n_sources && !s->excused[op] && s->looks[s->call[op]] ? s->source_of[s->call[op]] : NONE;
    if (source != NONE)
        s->sources[source].seen += one;
}

static void unlink_event(struct search *s, int32_t e)
{
    s->next[s->before[e]] = s->next[e];
    s->before[s->next[e]] = s->before[e];
}

static void link_event(struct search *s, int32_t e)
{
    s->next[s->before[e]] = e;
    s->before[s->next[e]] = e;
}

static void leave(struct search *s, int32_t op)
{
    toggle(&s->taken, TAKEN, op, 1);
    if (s->eager || s->returns[op] != NONE)
        unlink_event(s, s->called[op]);
    if (s->returns[op] != NONE)
        unlink_event(s, s->returns[op]);
}

static void restore(struct search *s, int32_t op)
{
    if (s->returns[op] != NONE)
        link_event(s, s->returns[op]);
    if (s->eager || s->returns[op] != NONE)
        link_event(s, s->called[op]);
}

/* Drop the optional operations that returned before an event. */
static void drop(struct search *s, int32_t until)
{
    for (int32_t e = s->next[s->n_events]; s->optional && e < until; e = s->next[e])
        if (s->events[e] < 0) {
            s->dropped[s->n_dropped++] = ~s->events[e];
            leave(s, ~s->events[e]);
        }
}

/* Undo a frame: restore the object, and the operations that the frame dropped. */
static void take_back(struct search *s, const struct frame *frame)
{
    while (s->n_undos > frame->undone) {
        struct undo undo = s->undos[--s->n_undos];
        s->filled += (undo.value != 0) - (s->cells[undo.cell] != 0);
        s->cells[undo.cell] = undo.value;
    }
    while (s->n_dropped > frame->dropped)
        restore(s, s->dropped[--s->n_dropped]);
    s->head = frame->head;
    s->tail = frame->tail;
    s->origin = frame->origin;
    s->source = frame->source;
    s->state = frame->state;
    s->taken = frame->taken;
}

static int64_t slot(const struct hash *memo, int64_t room, struct hash key)
{
    int64_t i = (int64_t)(key.x & (uint64_t)(room - 1));
    while ((memo[i].x || memo[i].y) && (memo[i].x != key.x || memo[i].y != key.y))
        i = (i + 1) & (room - 1);
    return i;
}

static int grow(struct search *s)
{
    int64_t room = 2 * s->memo_room, bytes = room * (int64_t)sizeof *s->memo;
    struct hash *memo = s->memory_limit >= 0 && bytes + bytes / 2 > s->memory_limit ? NULL : calloc((size_t)room, sizeof *memo);
    if (!memo)
        return fail(s, OUT_OF_MEMORY);
    for (int64_t i = 0; i < s->memo_room; i++)
        if (s->memo[i].x || s->memo[i].y)
            memo[slot(memo, room, s->memo[i])] = s->memo[i];
    free(s->memo);
    s->memo = memo;
    s->memo_room = room;
    return 1;
}

/* Return whether the current configuration is new, and remember it. */
static int is_new(struct search *s)
{
    struct hash key = {s->state.x ^ s->taken.x, s->state.y ^ s->taken.y};
    int64_t i = slot(s->memo, s->memo_room, key);
    if (s->memo[i].x || s->memo[i].y)
        return 0;
    s->memo[i] = key;
    return 3 * ++s->memo_count < 2 * s->memo_room || grow(s);
}

/* Take an operation if it leads to a new configuration. `at` and `class` say where to resume after backtracking. */
static int take(struct search *s, int32_t op, int32_t at, int32_t class)
{
    struct frame *frame = &s->frames[s->depth];
    *frame = (struct frame){s->state, s->taken, s->n_undos, s->n_dropped, s->head, s->tail, s->origin, op, at, s->source, class, 0, s->turn, s->due};
    s->steps++;
    int looks = s->looks[s->call[op]];
    int fits = step(s, s->call[op]);
    if (fits && heeds(s, s->call[op], frame->tail)) {
        int moved = s->state.x != frame->state.x || s->state.y != frame->state.y;
        if (s->optional)
            drop(s, s->called[op]);
        frame->forced = looks && s->n_dropped == frame->dropped;
        int useful = moved || class == NONE;
        leave(s, op);
        if (useful && (frame->forced || is_new(s))) {
            s->required -= s->returns[op] != NONE && !s->excused[op];
            see(s, op, 1);
            s->depth++;
            return 1;
        }
        restore(s, op);
    }
    take_back(s, frame);
    s->known |= fits;
    return 0;
}

/* A call's first instruction. A call without instructions does nothing. */
static const struct instruction *first_of(const struct search *s, int32_t call)
{
    static const struct instruction nothing = {SAME, 0, 0, 0};
    return s->first[call] < s->first[call + 1] ? &s->instructions[s->first[call]] : &nothing;
}

/* Whether a call may depend on a cell that does not yet hold the value that the call needs. */
static int minds(const struct search *s, int32_t call, int64_t cell, int64_t change)
{
    int64_t value = s->cells[cell];
    int several = s->first[call + 1] - s->first[call] > 1;
    for (int64_t i = s->first[call]; i < s->first[call + 1]; i++) {
        const struct instruction *now = &s->instructions[i];
        int there = 0;
        switch ((enum code)now->code) {
        case NEVER: case LOCK: case UNLOCK: return 1;
        case SAME: case PUSH: case PUT: case POP: case POP_ANY: continue;
        case ONLY:
            for (int64_t j = now->a; !there && j < now->a + now->b; j++)
                there = s->data[j] == cell;
            if (several || there != (value != 0))
                return 1;
            continue;
        default: break;
        }
        if (now->a != cell)
            continue;
        if (several)
            return 1;
        switch ((enum code)now->code) {
        case IS: return value != now->b;
        case IS_NOT: return value == now->b;
        case TAKE: return value <= 0;
        case SET: return 0;
        case ADD: return change != ADD;
        default: return 1;
        }
    }
    return 0;
}

static void reach(const struct search *s, int32_t call, int64_t times, int64_t *low, int64_t *high)
{
    for (int64_t i = s->first[call]; i < s->first[call + 1]; i++)
        if (s->instructions[i].code == ADD)
            *(s->instructions[i].b < 0 ? low : high) += times * s->instructions[i].b;
}

/* Whether no choice of additions brings a counter to the result of the operation that returns next. */
static int is_out_of_reach(const struct search *s, int32_t at)
{
    const struct instruction *due = first_of(s, s->call[~s->events[at]]);
    if (!s->counts || due->code != IS)
        return 0;
    int64_t low = s->cells[0], high = low;
    for (int32_t e = s->next[s->n_events]; e < at; e = s->next[e])
        if (s->events[e] >= 0)
            reach(s, s->call[s->events[e]], 1, &low, &high);
    for (int32_t c = 0; c < s->n_classes; c++) {
        const struct class *class = &s->classes[c];
        int32_t left = class->first + class->taken;
        while (left < class->last && s->called[s->members[left]] < at)
            left++;
        reach(s, s->call[s->members[class->first]], left - class->first - class->taken, &low, &high);
    }
    return due->b < low || due->b > high;
}

/* Whether an unknown operation may be useful now. One that changes a single cell can wait until just before an
 * operation that depends on that cell and is called before the next return. */
static int helps(const struct search *s, int32_t op, int32_t at)
{
    const struct instruction *now = first_of(s, s->call[op]);
    if (!s->plain || (now->code != SET && now->code != SWAP && now->code != ADD))
        return 1;
    for (int32_t e = s->next[s->n_events]; e < at; e = s->next[e])
        if (s->events[e] >= 0 && minds(s, s->call[s->events[e]], now->a, now->code))
            return 1;
    return 0;
}

static int take_unknown(struct search *s, int32_t at, int32_t from)
{
    if (is_out_of_reach(s, at))
        return 0;
    for (int32_t c = from; c < s->n_classes && s->status == HOLDS; c++) {
        struct class *class = &s->classes[c];
        int32_t member = class->first + class->taken;
        int32_t op = member < class->last ? s->members[member] : NONE;
        if (op != NONE && s->called[op] < at && helps(s, op, at) && take(s, op, at, c)) {
            class->taken++;
            return 1;
        }
    }
    return 0;
}

/* Record a dead end and its state. */
static void note(struct search *s, int32_t at)
{
    if (at > s->deepest) {
        s->deepest = at;
        s->stuck = ~s->events[at];
        while (s->n_ends)
            free(s->ends[--s->n_ends].cells);
    }
    if (at < s->deepest || s->n_ends == s->most_ends)
        return;
    for (int32_t i = 0; i < s->n_ends; i++)
        if (s->ends[i].state.x == s->state.x && s->ends[i].state.y == s->state.y)
            return;
    int64_t length = s->tail - s->head;
    size_t cells = sizeof *s->cells * (size_t)s->n_cells, sequence = sizeof *s->sequence * (size_t)length;
    char *copy = malloc(cells + sequence + 1);
    if (!copy) {
        fail(s, OUT_OF_MEMORY);
        return;
    }
    memcpy(copy, s->cells, cells);
    memcpy(copy + cells, s->sequence + s->head, sequence);
    s->ends[s->n_ends++] = (struct end){s->state, (int64_t *)copy, length};
}

static int in_budget(struct search *s)
{
    if (s->most_steps >= 0 && s->steps >= s->most_steps)
        return fail(s, LOST);
    if (*s->stop)
        return fail(s, STOPPED);
    double now = now_s();
    if (s->until_s >= 0 && now >= s->until_s)
        return fail(s, OUT_OF_TIME);
    if (now >= s->signals_s) {
        s->signals_s = now + 0.1;
        PyGILState_STATE lock = PyGILState_Ensure();
        int interrupted = PyErr_CheckSignals();
        PyGILState_Release(lock);
        if (interrupted)
            return fail(s, INTERRUPTED);
    }
    return 1;
}

/* Whether it is an operation's turn. */
static int is_due(const struct search *s, int32_t op)
{
    int32_t call = s->call[op], due = s->call[s->due];
    switch (s->turn) {
    case LOOKS: return s->looks[call];
    case FITTING: return !s->looks[call] && !s->always[call];
    case LEADING: {
        const struct instruction *now = first_of(s, call), *wanted = first_of(s, due);
        if (op == s->due || !s->always[call] || now->code != SET)
            return op == s->due;
        return wanted->code == IS ? now->a == wanted->a && now->b == wanted->b : minds(s, due, now->a, SET);
    }
    default: return s->always[call];
    }
}

/* The first remaining event from `e` on. A removed event still links to its successor. */
static int32_t left(const struct search *s, int32_t e)
{
    while (s->next[s->before[e]] != e)
        e = s->next[e];
    return e;
}

/* Begin a turn, and return the first event that the cache does not rule out. */
static int32_t begin(struct search *s, int32_t turn)
{
    s->turn = turn;
    s->known = 0;
    if (turn < LEADING) {
        const struct dry *dry = &s->dry[turn][s->state.x % DRY];
        if (dry->backs == s->backs && dry->state.x == s->state.x && dry->state.y == s->state.y)
            return left(s, dry->until);
    }
    return s->next[s->n_events];
}

static void run(struct search *s)
{
    int32_t e = begin(s, LOOKS);
    int64_t look = 0;
    while (s->required && s->status == HOLDS) {
        if (s->steps >= look) {
            if (!in_budget(s))
                return;
            look = s->steps + LOOK;
        }
        int32_t op = s->events[e], class = 0;
        if (op >= 0) {
            int taken = is_due(s, op) && take(s, op, e, NONE);
            e = taken && s->turn != LOOKS ? begin(s, LOOKS) : left(s, s->next[e]); /* a read changes nothing */
            continue;
        }
        if (s->excused[~op]) {
            e = s->next[e];
            continue;
        }
        if (s->turn < REST) {
            if (s->turn < LEADING && !s->known)
                s->dry[s->turn][s->state.x % DRY] = (struct dry){s->state, s->backs, e};
            s->due = ~op;
            e = begin(s, s->turn + (s->turn == FITTING && s->eager ? 2 : 1));
            continue;
        }
        note(s, e);
        while (!take_unknown(s, e, class)) {
            struct frame *frame;
            do {
                if (s->status != HOLDS)
                    return;
                if (!s->depth) {
                    fail(s, VIOLATED);
                    return;
                }
                frame = &s->frames[--s->depth];
                s->backs++;
                s->known = 1;
                restore(s, frame->op);
                s->required += s->returns[frame->op] != NONE && !s->excused[frame->op];
                see(s, frame->op, -1);
                take_back(s, frame);
                if (frame->class != NONE)
                    s->classes[frame->class].taken--;
            } while (frame->forced);
            e = frame->at;
            s->turn = frame->turn;
            s->due = frame->due;
            if (frame->class == NONE)
                break;
            class = frame->class + 1;
        }
        e = s->events[e] < 0 ? begin(s, LOOKS) : s->next[e];
    }
}

struct unknown {
    int32_t op, call, called;
};

static int by_call(const void *left, const void *right)
{
    const struct unknown *x = left, *y = right;
    return x->call != y->call ? (x->call > y->call) - (x->call < y->call) : (x->called > y->called) - (x->called < y->called);
}

/* Sort the unknown operations that may change something into classes of equal calls. */
static int classify(struct search *s)
{
    struct unknown *all = malloc(sizeof *all * (size_t)(s->n + 1));
    s->classes = malloc(sizeof *s->classes * (size_t)(s->n + 1));
    s->members = malloc(sizeof *s->members * (size_t)(s->n + 1));
    if (!all || !s->classes || !s->members) {
        free(all);
        return 0;
    }
    int32_t count = 0;
    s->plain = 1;
    s->counts = s->n_cells == 1;
    for (int64_t i = 0; i < s->first[s->n_calls]; i++)
        s->counts &= s->instructions[i].code == ADD || s->instructions[i].code <= SAME;
    for (int32_t op = 0; op < s->n; op++)
        if (!s->eager && s->called[op] != NONE && s->returns[op] == NONE && !s->looks[s->call[op]]) {
            all[count++] = (struct unknown){op, s->call[op], s->called[op]};
            s->plain &= s->first[s->call[op] + 1] - s->first[s->call[op]] == 1;
        }
    qsort(all, (size_t)count, sizeof *all, by_call);
    for (int32_t i = 0; i < count; i++) {
        if (i == 0 || all[i].call != all[i - 1].call)
            s->classes[s->n_classes++] = (struct class){i, i, 0};
        s->classes[s->n_classes - 1].last++;
        s->members[i] = all[i].op;
    }
    free(all);
    return 1;
}

static int by_length(const void *left, const void *right)
{
    const struct look *x = left, *y = right;
    if (x->source != y->source)
        return x->source < y->source ? -1 : 1;
    return x->length != y->length ? (x->length > y->length) - (x->length < y->length) : (x->op > y->op) - (x->op < y->op);
}

/* Record, without a search, that no order exists up to a return. */
static void blame_only(struct search *s, int32_t at)
{
    s->blamed = at;
    s->deepest = 0;
    while (s->events[s->deepest] >= 0)
        s->deepest++;
    s->stuck = ~s->events[s->deepest];
    fail(s, VIOLATED);
}

/* List the reads of each source. If neither of two reads is a prefix of the other, no order exists up to the later
 * return. No order gets past an impossible operation either. */
static int list_looks(struct search *s)
{
    s->looks_at = malloc(sizeof *s->looks_at * (size_t)(s->n + 1));
    s->sources = calloc((size_t)s->n_calls + 2, sizeof *s->sources);
    if (!s->looks_at || !s->sources)
        return 0;
    int32_t count = 0;
    for (int32_t op = 0; op < s->n; op++) {
        int32_t call = s->call[op], source = s->source_of[call];
        if (source != NONE && s->returns[op] != NONE && !s->excused[op] && s->looks[call]) {
            const struct instruction *now = &s->instructions[s->first[call]];
            s->looks_at[count++] = (struct look){source, op, now->a, now->b};
        }
    }
    qsort(s->looks_at, (size_t)count, sizeof *s->looks_at, by_length);
    for (int32_t i = 0; i < count; i++) {
        const struct look *look = &s->looks_at[i], *before = look - 1;
        if (i == 0 || before->source != look->source) {
            s->sources[look->source] = (struct source){i, i + 1, 0};
            continue;
        }
        s->sources[look->source].last++;
        if (memcmp(s->data + before->from, s->data + look->from, (size_t)before->length * 4)) {
            int32_t one = s->returns[before->op], other = s->returns[look->op];
            blame_only(s, one > other ? one : other);
            return 1;
        }
    }
    for (int32_t op = 0; op < s->n && !s->most_ends; op++)
        if (s->returns[op] != NONE && !s->excused[op] && s->first[s->call[op]] < s->first[s->call[op] + 1]
            && s->instructions[s->first[s->call[op]]].code == NEVER) {
            blame_only(s, s->returns[op]);
            return 1;
        }
    s->n_sources = count ? (int32_t)s->n_calls + 1 : 0;
    s->source = count ? 0 : NONE;
    return 1;
}

static int prepare(struct search *s, const int64_t *cells, int64_t begins, int64_t begun)
{
    size_t n = (size_t)s->n + 1, events = (size_t)s->n_events + 1;
    s->looks = malloc((size_t)s->n_calls + 1);
    s->always = malloc((size_t)s->n_calls + 1);
    s->returns = malloc(sizeof *s->returns * n);
    s->called = malloc(sizeof *s->called * n);
    s->shown = malloc(sizeof *s->shown * ((size_t)s->n_calls + 1));
    s->next = malloc(sizeof *s->next * events);
    s->before = malloc(sizeof *s->before * events);
    s->frames = malloc(sizeof *s->frames * n);
    s->dropped = malloc(sizeof *s->dropped * n);
    s->undos_room = 1024;
    s->undos = malloc(sizeof *s->undos * (size_t)s->undos_room);
    s->memo_room = 1024;
    s->memo = calloc((size_t)s->memo_room, sizeof *s->memo);
    s->cells = calloc((size_t)s->n_cells + 1, sizeof *s->cells);
    s->ends = malloc(sizeof *s->ends * ((size_t)s->most_ends + 1));
    if (!s->looks || !s->always || !s->returns || !s->called || !s->shown || !s->next || !s->before || !s->frames || !s->dropped || !s->undos || !s->memo
        || !s->cells || !s->ends)
        return 0;
    for (int64_t call = 0; call < s->n_calls; call++) {
        s->looks[call] = 1;
        int64_t code = s->first[call] < s->first[call + 1] ? s->instructions[s->first[call]].code : SET;
        s->always[call] = code == SET || code == ADD || code == PUSH || code == PUT;
        for (int64_t i = s->first[call]; i < s->first[call + 1]; i++)
            s->looks[call] &= s->instructions[i].code <= SAME;
    }
    for (int64_t op = 0; op < s->n; op++)
        s->returns[op] = s->called[op] = NONE;
    for (int32_t e = 0; e < s->n_events; e++)
        *(s->events[e] < 0 ? &s->returns[~s->events[e]] : &s->called[s->events[e]]) = e;
    for (int64_t call = 0; call < s->n_calls; call++)
        s->shown[call] = NONE;
    for (int64_t op = 0; op < s->n; op++)
        if (!s->excused[op] && s->returns[op] != NONE)
            s->shown[s->call[op]] = s->returns[op];
    int32_t last = (int32_t)s->n_events;
    for (int32_t e = 0; e < s->n_events; e++) {
        int32_t op = s->events[e] < 0 ? ~s->events[e] : s->events[e];
        /* An operation that need not have happened and changes nothing is of no use. */
        if (s->returns[op] == NONE ? !s->eager || s->looks[s->call[op]] : s->excused[op] && s->looks[s->call[op]])
            continue;
        s->before[e] = last;
        s->next[last] = e;
        last = e;
        if (s->events[e] < 0)
            *(s->excused[op] ? &s->optional : &s->required) += 1;
    }
    s->before[s->n_events] = last;
    s->next[last] = (int32_t)s->n_events;
    /* Each operation is taken at most once, which bounds the length of the sequence. */
    int64_t length = begun;
    for (int64_t op = 0; op < s->n; op++)
        for (int64_t i = s->first[s->call[op]]; i < s->first[s->call[op] + 1]; i++)
            if (s->instructions[i].code == PUSH || s->instructions[i].code == PUT)
                length += s->instructions[i].b;
    if (s->memory_limit >= 0 && length * (int64_t)sizeof *s->sequence > s->memory_limit)
        return 0;
    s->sequence = malloc(sizeof *s->sequence * (size_t)(length + 1));
    if (!s->sequence || !classify(s) || !list_looks(s))
        return 0;
    push(s, begins, begun);
    for (int64_t cell = 0; cell < s->n_cells; cell++)
        if (!set(s, cell, cells[cell]))
            return 0;
    s->n_undos = 0;
    return 1;
}

static void release(struct search *s)
{
    while (s->n_ends)
        free(s->ends[--s->n_ends].cells);
    void *all[] = {s->looks, s->always, s->returns, s->called, s->shown, s->next, s->before, s->frames, s->dropped, s->undos, s->memo, s->cells, s->ends,
                   s->sequence, s->classes, s->members, s->sources, s->looks_at};
    for (size_t i = 0; i < sizeof all / sizeof *all; i++)
        free(all[i]);
}

static int consistent(const struct search *s, int64_t begins, int64_t begun)
{
    if (begins < 0 || begun < 0 || begun > s->n_data - begins || s->first[0] != 0)
        return 0;
    for (int64_t op = 0; op < s->n; op++)
        if (s->call[op] < 0 || s->call[op] >= s->n_calls)
            return 0;
    for (int64_t call = 0; call < s->n_calls; call++)
        if (s->first[call + 1] < s->first[call] || s->source_of[call] < NONE || s->source_of[call] > s->n_calls)
            return 0;
    for (int64_t i = 0; i < s->first[s->n_calls]; i++) {
        struct instruction now = s->instructions[i];
        if (now.code < 0 || now.code >= CODES)
            return 0;
        int spans = now.code == ONLY || now.code == SAME || now.code == PUSH || now.code == PUT;
        if (spans && (now.a < 0 || now.b < 0 || now.a > s->n_data || now.b > s->n_data - now.a))
            return 0;
        if (now.code == ONLY)
            for (int64_t j = now.a; j < now.a + now.b; j++)
                if (s->data[j] < 0 || s->data[j] >= s->n_cells)
                    return 0;
        if (!spans && now.code != NEVER && now.code != POP && now.code != POP_ANY && (now.a < 0 || now.a >= s->n_cells))
            return 0;
        if ((now.code == LOCK || now.code == UNLOCK) && now.a > s->n_cells - 3)
            return 0;
    }
    for (int64_t call = 0; call < s->n_calls; call++)
        if (s->source_of[call] != NONE) { /* it is one instruction on the sequence */
            int64_t code = s->first[call + 1] == s->first[call] + 1 ? s->instructions[s->first[call]].code : NEVER;
            if (code != SAME && code != PUT && code != PUSH)
                return 0;
            int64_t by = s->instructions[s->first[call]].c;
            if (code == PUSH && (by < 0 || by >= s->n_calls))
                return 0;
        }
    for (int64_t e = 0; e < s->n_events; e++)
        if ((s->events[e] < 0 ? ~s->events[e] : s->events[e]) >= s->n)
            return 0;
    return 1;
}

static PyObject *order_of(const struct search *s)
{
    PyObject *order = PyBytes_FromStringAndSize(NULL, s->status == HOLDS ? (Py_ssize_t)(4 * s->depth) : 0);
    if (order && s->status == HOLDS)
        for (int64_t i = 0; i < s->depth; i++)
            memcpy(PyBytes_AsString(order) + 4 * i, &s->frames[i].op, 4);
    return order;
}

static PyObject *ends_of(const struct search *s)
{
    PyObject *ends = PyList_New(0);
    for (int32_t i = 0; ends && s->status == VIOLATED && i < s->n_ends; i++) {
        const struct end *end = &s->ends[i];
        /* No format with a length: compiled with the headers of Python 3.13, it fails on older Pythons. */
        PyObject *state = Py_BuildValue(
            "NN", PyBytes_FromStringAndSize((char *)end->cells, (Py_ssize_t)(8 * s->n_cells)),
            PyBytes_FromStringAndSize((char *)(end->cells + s->n_cells), (Py_ssize_t)(4 * end->length)));
        if (!state || PyList_Append(ends, state) < 0)
            Py_CLEAR(ends);
        Py_XDECREF(state);
    }
    return ends;
}

PyDoc_STRVAR(dive_doc,
"dive(events, call, excused, first, source, instructions, data, cells, begins, begun, eager, ends, steps, limit_s, limit_bytes,\n"
"stop)\n"
"--\n\n"
"Return (status, stuck, blamed, order, ends, steps); see checkers.linearizability.depth.\n\n"
"`events`, `call`, `source` and `data` are int32, `first`, `instructions` and `cells` int64, `excused` uint8, `stop` one byte; the\n"
"sequence is `begun` long and `begins` in the data. A negative limit is none.");

static PyObject *dive(PyObject *module, PyObject *args)
{
    (void)module;
    enum { EVENTS, CALL, EXCUSED, FIRST, SOURCE, INSTRUCTIONS, DATA, CELLS, STOP, BUFFERS };
    Py_buffer in[BUFFERS];
    long long begins, begun, steps, limit_bytes;
    int eager, ends;
    double limit_s;
    if (!PyArg_ParseTuple(args, "y*y*y*y*y*y*y*y*LLpiLdLy*", &in[EVENTS], &in[CALL], &in[EXCUSED], &in[FIRST], &in[SOURCE], &in[INSTRUCTIONS],
                          &in[DATA], &in[CELLS], &begins, &begun, &eager, &ends, &steps, &limit_s, &limit_bytes, &in[STOP]))
        return NULL;
    PyObject *result = NULL, *order = NULL, *states = NULL;
    struct search s = {
        .events = in[EVENTS].buf, .call = in[CALL].buf, .excused = in[EXCUSED].buf, .first = in[FIRST].buf, .source_of = in[SOURCE].buf,
        .instructions = in[INSTRUCTIONS].buf, .data = in[DATA].buf,
        .n_events = in[EVENTS].len / 4, .n = in[CALL].len / 4, .n_calls = in[FIRST].len / 8 - 1,
        .n_cells = in[CELLS].len / 8, .n_data = in[DATA].len / 4,
        .until_s = limit_s < 0 ? -1 : now_s() + limit_s, .signals_s = now_s() + 0.1,
        .memory_limit = limit_bytes, .most_steps = steps, .stop = in[STOP].buf,
        .eager = eager, .most_ends = ends, .status = HOLDS, .stuck = NONE, .deepest = NONE, .blamed = NONE, .source = NONE, .backs = 1,
    };
    if (in[EXCUSED].len != s.n || in[SOURCE].len != 4 * s.n_calls || in[STOP].len < 1 || s.n_events >= INT32_MAX || s.n_calls < 0 || ends < 0
        || in[INSTRUCTIONS].len / (Py_ssize_t)sizeof(struct instruction) < s.first[s.n_calls] || !consistent(&s, begins, begun)) {
        PyErr_SetString(PyExc_ValueError, "the columns do not fit together");
        goto done;
    }
    Py_BEGIN_ALLOW_THREADS
    if (prepare(&s, in[CELLS].buf, begins, begun))
        run(&s);
    else
        s.status = OUT_OF_MEMORY;
    Py_END_ALLOW_THREADS
    if (s.status == INTERRUPTED)
        goto done;
    order = order_of(&s);
    states = ends_of(&s);
    if (order && states)
        result = Py_BuildValue("iiiOOL", (int)s.status, (int)s.stuck,
                               s.blamed > s.deepest ? (int)~s.events[s.blamed] : (int)s.stuck, order, states, (long long)s.steps);
done:
    Py_XDECREF(order);
    Py_XDECREF(states);
    release(&s);
    for (int i = 0; i < BUFFERS; i++)
        PyBuffer_Release(&in[i]);
    return result;
}

static PyMethodDef methods[] = {
    {"dive", dive, METH_VARARGS, dive_doc},
    {NULL, NULL, 0, NULL},
};

static struct PyModuleDef definition = {
    PyModuleDef_HEAD_INIT, "_dive", "The search for an order, depth first.", 0, methods, NULL, NULL, NULL, NULL,
};

PyMODINIT_FUNC PyInit__dive(void)
{
    return PyModule_Create(&definition);
}
