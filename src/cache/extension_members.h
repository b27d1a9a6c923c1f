/* extension_members.h: which objects are members of the extension, and who owns them */
#ifndef JOBQ_EXTENSION_MEMBERS_H
#define JOBQ_EXTENSION_MEMBERS_H

#include "catalog/objectaddress.h"

extern Oid extension_if_complete(void);
extern bool extension_has_member(Oid catalog, Oid object);
extern char *relation_full_name(Oid relid);
extern Oid object_owner(Oid catalog, Oid object, Oid *schema);
extern Oid extension_ordinary_owner(Oid extension, ObjectAddress *member, bool *only_bootstrap);

#endif
