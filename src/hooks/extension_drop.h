/* extension_drop.h: cancels running SQL commands when the extension is dropped */
#ifndef JOBQ_EXTENSION_DROP_H
#define JOBQ_EXTENSION_DROP_H

#include "access/xact.h"

extern void extension_drop_record(Oid extension);
extern void extension_drop_at_xact_event(XactEvent event);

#endif
