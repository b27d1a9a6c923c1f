/*
 * note_list.h: growing lists of what a transaction notes for its end
 *
 * A list lives in TopMemoryContext. It is emptied, but usually not freed, when the transaction
 * ends.
 */
#ifndef JOBQ_NOTE_LIST_H
#define JOBQ_NOTE_LIST_H

#include "utils/memutils.h"

typedef struct NoteList
{
	char *items;
	Size item_size;
	int n;
	int capacity;
} NoteList;

/* Allocates memory for one more item. */
static inline void
note_list_reserve(NoteList *list)
{
	int capacity = Max(16, list->capacity * 2);

	if (list->n < list->capacity)
		return;
	if (list->items == NULL)
		list->items = MemoryContextAlloc(TopMemoryContext, capacity * list->item_size);
	else
		list->items = repalloc_huge(list->items, capacity * list->item_size);
	list->capacity = capacity;
}

/* Adds an item at the end, filled with zeros, and returns it. */
static inline void *
note_list_add(NoteList *list)
{
	void *item;

	note_list_reserve(list);
	item = list->items + list->n * list->item_size;
	memset(item, 0, list->item_size);
	list->n++;
	return item;
}

/*
 * Ends a subtransaction for a list whose items begin with their SubTransactionId. Its items are at
 * the end of the list. After a commit they belong to the parent, after a rollback they are removed.
 * Items with a higher number are from subtransactions that it has begun and committed.
 */
static inline void
note_list_end_subxact(NoteList *list, SubTransactionId subid, SubTransactionId parent,
					  bool committed)
{
	int n = list->n;

	Assert(parent < subid);

	while (n > 0 && *(SubTransactionId *) (list->items + (n - 1) * list->item_size) >= subid)
		*(SubTransactionId *) (list->items + --n * list->item_size) = parent;
	if (!committed)
		list->n = n;
}

/* Returns a list with all items and their memory, and leaves this one empty. */
static inline NoteList
note_list_take(NoteList *list)
{
	NoteList taken = *list;

	*list = (NoteList){NULL, taken.item_size, 0, 0};
	return taken;
}

/* Frees the items of a list, and gives it those of note_list_take(). Cannot fail. */
static inline void
note_list_replace(NoteList *list, const NoteList *taken)
{
	if (list->items)
		pfree(list->items);
	*list = *taken;
}

/* Removes all items. Frees the memory if the list has grown large. */
static inline void
note_list_empty(NoteList *list)
{
	list->n = 0;
	if (list->capacity > 4096)
	{
		pfree(list->items);
		list->items = NULL;
		list->capacity = 0;
	}
}

#endif
