-- The last part of each update.
SELECT jobq._grant_new_functions();
