/* errcodes.h: jobq's own SQLSTATEs */
#ifndef JOBQ_ERRCODES_H
#define JOBQ_ERRCODES_H

#define ERRCODE_JOBQ_LEASE_LOST MAKE_SQLSTATE('J', 'Q', '0', '0', '1')
#define ERRCODE_JOBQ_OUT_OF_ORDER MAKE_SQLSTATE('J', 'Q', '0', '0', '2')
#define ERRCODE_JOBQ_TOO_MANY_STEPS MAKE_SQLSTATE('J', 'Q', '0', '0', '3')
#define ERRCODE_JOBQ_PAYLOAD_TOO_LARGE MAKE_SQLSTATE('J', 'Q', '0', '0', '4')

#endif
