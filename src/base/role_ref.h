/* role_ref.h: the type jobq_internal.role */
#ifndef JOBQ_ROLE_REF_H
#define JOBQ_ROLE_REF_H

/* A value of the type jobq_internal.role. It can have a short header. */
typedef struct varlena RoleRef;

extern RoleRef *role_ref_make(Oid role);
extern Oid role_ref_oid(const RoleRef *ref);
extern char *role_ref_name(const RoleRef *ref);

#endif
