/* erase.h: removes what other tables keep of a deleted job */
#ifndef JOBQ_ERASE_H
#define JOBQ_ERASE_H

#include "transaction/note_list.h"

extern NoteList erase_notes;

extern void erase_note(int64 job_id);
extern void erase_noted_jobs(void);

#endif
