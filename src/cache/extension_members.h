/* extension_members.h: look up the extension's member objects and their owners */
#ifndef JOBQ_EXTENSION_MEMBERS_H
#define JOBQ_EXTENSION_MEMBERS_H

#include "catalog/objectaddress.h"

extern Oid extension_oid_if_installed(void);
extern bool extension_has_member(Oid catalog, Oid object);
extern char *qualified_relation_name(Oid relid);
extern Oid get_object_owner(Oid catalog, Oid object, Oid *schema);
extern Oid extension_nonsuperuser_owner(Oid extension, ObjectAddress *member, bool *only_bootstrap);

#endif
