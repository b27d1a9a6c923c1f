/* role_session.h: sets up a background worker as if a given role had logged in */
#ifndef JOBQ_ROLE_SESSION_H
#define JOBQ_ROLE_SESSION_H

#include "base/background_worker.h"

extern void role_session_connect(void);
extern void role_session_start(Oid role);
extern void role_session_settings_altered(void);
extern bool role_session_recheck_settings(void);
extern bool role_session_is_outdated(void);
extern void role_session_check_access(Oid role);
extern void role_session_check_login(Oid role);
extern void role_session_check_search_path(void);
extern bool role_session_database_is_read_only(void);
extern int64 role_session_clamp_timeout(int64 limit);

#endif
