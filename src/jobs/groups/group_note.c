/*-------------------------------------------------------------------------
 *
 * group_note.c
 *		Stores a transaction's notes about pending group changes, for group_backlog.c.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "common/hashfn.h"
#include "utils/hsearch.h"
#include "utils/memutils.h"

#include "jobs/groups/group_note.h"
#include "jobs/groups/group_settings.h"
#include "transaction/xact.h"

NoteList group_notes = {NULL, sizeof(Note), 0, 0};
static MemoryContext notes_context = NULL;

/*
 * The notes that are searched later form chains: one for each job and one for each group. A chain
 * begins with its last note. The first search puts all notes into chains, so that a transaction
 * that searches nothing need not pay for them.
 */
typedef struct NoteChain
{
	int64 subject; /* hash key: see subject_of() */
	int last;      /* index of its last note */
} NoteChain;

static HTAB *chains = NULL; /* in notes_context */
static int nchained = 0;    /* so many notes are in chains, or belong to none */

/*
 * Adds a note in the current subtransaction. queue and key are NULL if the note is not about a
 * group. Raises error 55000 if group_commit() was called already.
 */
Note *
group_note_add(NoteKind kind, QueueInfo *queue, const text *key)
{
	Note *note;
	Note *last = group_notes.n > 0 ? NOTE(group_notes.n - 1) : NULL;
	text *copy = NULL;

	Assert(xact_used);

	xact_check_open();
	if (notes_context == NULL)
		notes_context = AllocSetContextCreate(TopMemoryContext, "jobq groups of the transaction",
											  ALLOCSET_DEFAULT_SIZES);
	if (key && last && last->key && same_key(last->key, key))
		copy = last->key;
	else if (key)
	{
		Size len = VARSIZE_ANY_EXHDR(key);

		copy = MemoryContextAlloc(notes_context, len + VARHDRSZ);
		SET_VARSIZE(copy, len + VARHDRSZ);
		memcpy(VARDATA(copy), VARDATA_ANY(key), len);
	}
	note = note_list_add(&group_notes);
	note->subid = GetCurrentSubTransactionId();
	note->kind = kind;
	if (queue)
	{
		note->queue_id = queue->id;
		note->key = copy;
	}
	return note;
}

/* Returns the subject of notes about the ticket of a group. Few groups have the same one. */
static int64
group_subject(int32 queue_id, const text *key)
{
	uint64 hash = hash_any_extended((const unsigned char *) VARDATA_ANY(key),
									VARSIZE_ANY_EXHDR(key), (uint32) queue_id);

	return -(int64) (hash >> 1) - 1;
}

/* Returns whose chain a note belongs to: a job id, a negative number for a group, or 0 for none. */
static int64
subject_of(const Note *note)
{
	switch ((NoteKind) note->kind)
	{
		case NOTE_JOIN:
		case NOTE_FORGET:
			return note->u.row.job_id;
		case NOTE_RETURN_TICKET:
		case NOTE_VOID:
			return group_subject(note->queue_id, note->key);
		case NOTE_ENDED:
		case NOTE_RETAKEN:
		case NOTE_CHANGED:
		case NOTE_RECHECK:
			break;
	}
	return 0;
}

/* Puts all notes into their chains. */
static void
chain_notes(void)
{
	if (chains == NULL)
	{
		HASHCTL info = {
			.keysize = sizeof(int64), .entrysize = sizeof(NoteChain), .hcxt = notes_context};

		chains = hash_create("jobq notes", 256, &info, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
	}
	for (; nchained < group_notes.n; nchained++)
	{
		int64 subject = subject_of(NOTE(nchained));
		NoteChain *chain;
		bool found;

		if (subject == 0)
			continue;
		chain = hash_search(chains, &subject, HASH_ENTER, &found);
		NOTE(nchained)->previous = found ? chain->last : -1;
		chain->last = nchained;
	}
}

/* Takes the notes from this position on out of their chains. Cannot fail. */
static void
unchain_notes(int first)
{
	while (nchained > first)
	{
		const Note *note = NOTE(--nchained);
		int64 subject = subject_of(note);

		if (subject == 0)
			continue;
		if (note->previous < 0)
			(void) hash_search(chains, &subject, HASH_REMOVE, NULL);
		else
			((NoteChain *) hash_search(chains, &subject, HASH_FIND, NULL))->last = note->previous;
	}
}

/* Returns the index of the last note in a chain, or -1 if there is none. */
static int
find_last_note(int64 subject)
{
	NoteChain *chain;

	if (group_notes.n == 0)
		return -1;
	chain_notes();
	chain = hash_search(chains, &subject, HASH_FIND, NULL);
	return chain ? chain->last : -1;
}

/* Returns the index of the note that the ticket of a group returns, or -1 if there is none. */
int
group_note_of_ticket(int32 queue_id, const text *key)
{
	int i = find_last_note(group_subject(queue_id, key));

	while (i >= 0 && (NOTE(i)->queue_id != queue_id || !same_key(NOTE(i)->key, key)))
		i = NOTE(i)->previous;
	return i >= 0 && NOTE(i)->kind == NOTE_RETURN_TICKET ? i : -1;
}

/* Returns the index of the note that a job joins a backlog, or -1 if none still holds. */
int
group_note_of_job(int64 job_id)
{
	int i = find_last_note(job_id);

	return i >= 0 && NOTE(i)->kind != NOTE_FORGET ? i : -1;
}

/*
 * Makes a NOTE_RETURN_TICKET void, because the transaction takes the ticket again. The note holds
 * again if the current subtransaction is rolled back.
 */
void
group_note_retake(int index)
{
	Assert(NOTE(index)->kind == NOTE_RETURN_TICKET);

	if (NOTE(index)->subid != GetCurrentSubTransactionId())
		group_note_add(NOTE_RETAKEN, NULL, NULL)->u.voided = index;
	NOTE(index)->kind = NOTE_VOID;
}

/*
 * Returns a new array that shows for each note whether the transaction has later noted to forget
 * it, or NULL if it has forgotten none.
 */
bool *
group_note_forgotten(void)
{
	bool *forgotten = NULL;

	for (int i = 0; i < group_notes.n; i++)
	{
		if (NOTE(i)->kind != NOTE_FORGET)
			continue;
		if (forgotten == NULL)
		{
			chain_notes();
			forgotten = MemoryContextAllocHuge(CurrentMemoryContext, group_notes.n * sizeof(bool));
			memset(forgotten, 0, group_notes.n * sizeof(bool));
		}
		for (int j = NOTE(i)->previous; j >= 0 && !forgotten[j]; j = NOTE(j)->previous)
			forgotten[j] = true;
	}
	return forgotten;
}

/* Empties the chains, because the list of notes is replaced. Cannot fail. */
void
group_note_unchain(void)
{
	unchain_notes(0);
}

void
group_note_end_subxact(SubTransactionId subid, SubTransactionId parent, bool committed)
{
	int before = group_notes.n;

	note_list_end_subxact(&group_notes, subid, parent, committed);
	for (int i = group_notes.n; i < before; i++)
		if (NOTE(i)->kind == NOTE_RETAKEN)
			NOTE(NOTE(i)->u.voided)->kind = NOTE_RETURN_TICKET;
	unchain_notes(group_notes.n);
}

/* Forgets all notes, because the transaction is over. */
void
group_note_forget_all(void)
{
	note_list_empty(&group_notes);
	chains = NULL;
	nchained = 0;
	if (notes_context)
		MemoryContextReset(notes_context);
}
