/*
 * deferred_list.h: growable arrays of work deferred until transaction end
 *
 * Lists are allocated in TopMemoryContext. They are emptied at transaction end, but usually keep
 * their memory for reuse.
 */
#ifndef JOBQ_DEFERRED_LIST_H
#define JOBQ_DEFERRED_LIST_H

#include "utils/memutils.h"

typedef struct DeferredList
{
	char *items;
	Size item_size;
	int nitems;
	int capacity;
} DeferredList;

/* Ensure that there is space for one more item. */
static inline void
deferred_list_reserve(DeferredList *list)
{
	int capacity = Max(16, list->capacity * 2);

	if (list->nitems < list->capacity)
		return;
	if (list->items == NULL)
		list->items = MemoryContextAlloc(TopMemoryContext, capacity * list->item_size);
	else
		list->items = repalloc_huge(list->items, capacity * list->item_size);
	list->capacity = capacity;
}

/* Append a zeroed item and return it. */
static inline void *
deferred_list_append(DeferredList *list)
{
	void *item;

	deferred_list_reserve(list);
	item = list->items + list->nitems * list->item_size;
	memset(item, 0, list->item_size);
	list->nitems++;
	return item;
}

/*
 * Reassign a subtransaction's items to its parent on commit, or discard them on abort.
 *
 * Each item must start with its SubTransactionId. The affected items are always at the tail of the
 * list, and include any with a higher ID, which come from committed child subtransactions.
 */
static inline void
deferred_list_at_subxact_end(DeferredList *list, SubTransactionId subid, SubTransactionId parent,
							 bool committed)
{
	int n = list->nitems;

	Assert(parent < subid);

	while (n > 0 && *(SubTransactionId *) (list->items + (n - 1) * list->item_size) >= subid)
		*(SubTransactionId *) (list->items + --n * list->item_size) = parent;
	if (!committed)
		list->nitems = n;
}

/* Move the items and their memory to a new list, leaving the original empty. */
static inline DeferredList
deferred_list_detach(DeferredList *list)
{
	DeferredList detached = *list;

	*list = (DeferredList) {NULL, detached.item_size, 0, 0};
	return detached;
}

/* Free a list's items and replace them with the result of deferred_list_detach(). Cannot fail. */
static inline void
deferred_list_replace(DeferredList *list, const DeferredList *detached)
{
	if (list->items)
		pfree(list->items);
	*list = *detached;
}

/* Empty the list, freeing its memory if it has grown large. */
static inline void
deferred_list_reset(DeferredList *list)
{
	list->nitems = 0;
	if (list->capacity > 4096)
	{
		pfree(list->items);
		list->items = NULL;
		list->capacity = 0;
	}
}

#endif
