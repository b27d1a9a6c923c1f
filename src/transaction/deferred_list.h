/*
 * deferred_list.h: growing lists of what a transaction notes for its end
 *
 * A list lives in TopMemoryContext. It is emptied, but usually not freed, when the transaction
 * ends.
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

/* Allocates memory for one more item. */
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

/* Adds an item at the end, filled with zeros, and returns it. */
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
 * Ends a subtransaction for a list whose items begin with their SubTransactionId. Its items are at
 * the end of the list. After a commit they belong to the parent, after a rollback they are removed.
 * Items with a higher number are from subtransactions that it has begun and committed.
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

/* Returns a list with all items and their memory, and leaves this one empty. */
static inline DeferredList
deferred_list_detach(DeferredList *list)
{
	DeferredList detached = *list;

	*list = (DeferredList){NULL, detached.item_size, 0, 0};
	return detached;
}

/* Frees the items of a list, and gives it those of deferred_list_detach(). Cannot fail. */
static inline void
deferred_list_replace(DeferredList *list, const DeferredList *detached)
{
	if (list->items)
		pfree(list->items);
	*list = *detached;
}

/* Removes all items. Frees the memory if the list has grown large. */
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
