/* role_ref.h: the jobq_internal.role type */
#ifndef JOBQ_ROLE_REF_H
#define JOBQ_ROLE_REF_H

/* A jobq_internal.role datum. May have a short varlena header. */
typedef struct varlena RoleRef;

extern RoleRef *role_ref_make(Oid role);
extern Oid role_ref_oid(const RoleRef *ref);
extern char *role_ref_name(const RoleRef *ref);

#endif
