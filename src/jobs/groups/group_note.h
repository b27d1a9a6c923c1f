/* group_note.h: what a transaction has noted about groups */
#ifndef JOBQ_GROUP_NOTE_H
#define JOBQ_GROUP_NOTE_H

#include "cache/queue_cache.h"
#include "jobs/groups/group_ticket.h"
#include "store/store.h"
#include "transaction/note_list.h"

typedef enum NoteKind
{
	NOTE_JOIN,          /* the job of row joins the backlog at the end */
	NOTE_FORGET,        /* the last NOTE_JOIN of a job does not hold; only row.job_id is set */
	NOTE_RETURN_TICKET, /* the ticket of the group returns; how says where to */
	NOTE_VOID,    /* was a NOTE_RETURN_TICKET, but the transaction has taken the ticket again */
	NOTE_RETAKEN, /* a subtransaction has made an older note void */
	NOTE_ENDED,   /* leases of a parallel group have ended; 0: check its ticket again */
	NOTE_CHANGED, /* a job of the backlog has left it, or has changed */
	NOTE_RECHECK  /* the settings of the group have changed */
} NoteKind;

/* A note about a group. */
typedef struct Note
{
	SubTransactionId subid;
	int8 kind;
	bool may_defer; /* the commit leaves this to the scheduler rather than wait for the group */
	int32 queue_id;
	int32 previous; /* the note before it in its chain, or -1; set when notes are searched */
	text *key;      /* in notes_context */
	int64 group_id; /* NOTE_RETURN_TICKET, NOTE_ENDED */
	union
	{
		BacklogRow row;      /* NOTE_JOIN; the jobs join in the order of row.group_seq */
		TicketReturn how;    /* NOTE_RETURN_TICKET */
		int64 leases;        /* NOTE_ENDED */
		bool may_only_empty; /* NOTE_CHANGED: the ticket is right unless the group has no job */
		int voided;          /* NOTE_RETAKEN: the index of that note */
	} u;
} Note;

#define NOTE(i) (&((Note *) group_notes.items)[i])

extern NoteList group_notes; /* of Note */

/* forgotten is a result of group_note_forgotten(). */
static inline bool
group_note_is_forgotten(const Note *note, const bool *forgotten)
{
	return forgotten && forgotten[note - NOTE(0)];
}

extern Note *group_note_add(NoteKind kind, QueueInfo *queue, const text *key);
extern int group_note_of_job(int64 job_id);
extern int group_note_of_ticket(int32 queue_id, const text *key);
extern void group_note_retake(int index);
extern bool *group_note_forgotten(void);
extern void group_note_unchain(void);
extern void group_note_end_subxact(SubTransactionId subid, SubTransactionId parent, bool committed);
extern void group_note_forget_all(void);

#endif
