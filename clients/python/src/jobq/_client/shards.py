"""Finds the server that holds a job."""

from .._db.values import to_sql_param

# A job ID has an 8-bit shard number above a 45-bit counter.
_SHARD_SHIFT = 45
_MAX_JOB_ID = 2**53 - 1


def shard_of(job_id: int) -> int:
    """Returns the shard number in a job ID, so that you can pick the server that holds the job.

    It does not query the database.

    Args:
        job_id: The job ID.

    Returns:
        The number that the job's database was given with `jobq.set_shard()`, from 0 to 255. It is 0
        if that function was never called.

    Raises:
        TypeError: If `job_id` is not an integer.
        ValueError: If it is outside the range of job IDs.
    """
    value = int(to_sql_param("job_id", job_id, "bigint"))
    if not 1 <= value <= _MAX_JOB_ID:
        raise ValueError(f"job_id must be between 1 and {_MAX_JOB_ID}, not {value}")
    return value >> _SHARD_SHIFT
