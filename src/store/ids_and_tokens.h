/* ids_and_tokens.h: allocates job IDs, ticket numbers and fencing tokens */
#ifndef JOBQ_IDS_AND_TOKENS_H
#define JOBQ_IDS_AND_TOKENS_H

#include "shmem/shmem.h"

extern void id_allocate_many(DbSlot *db, int64 *ids, int n);
extern int64 id_allocate_range(DbSlot *db, int n);
extern int64 id_allocate_for_jobs(DbSlot *db, int n);
extern void id_clear_inflight(void);
extern void id_at_subxact_abort(SubTransactionId subid);
extern bool id_is_inflight(DbSlot *db, int64 id);
extern bool id_was_allocated(DbSlot *db, int64 id);
extern int64 token_allocate(DbSlot *db);
extern void id_save_high_water_marks(void);
extern void token_advance_generation(int64 max_id, int64 max_token, int unseen_generations);

static inline int64
id_allocate(DbSlot *db)
{
	int64 id;

	id_allocate_many(db, &id, 1);
	return id;
}

#endif
