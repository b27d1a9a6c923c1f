# Concurrent declarations cannot replace a handler, or silently add a schedule that bypasses it.

setup { DO $$ BEGIN PERFORM jobq.create_queue('q'); END $$; }
teardown { DO $$ BEGIN PERFORM jobq.drop_queue('q', force => true); END $$; }

session first
setup           { BEGIN; }
step handler1   { SELECT jobq.set_handler('q', 'jsonb_pretty', name => 'purge'); }
step default1   { SELECT jobq.set_handler('q', 'jsonb_pretty'); }
step schedule1  { SELECT jobq.schedule('purge', '@yearly', 'q') > now() AS scheduled; }
step commit1    { COMMIT; }

session second
step same2      { SELECT jobq.set_handler('q', 'jsonb_pretty'); }
step other2     { SELECT jobq.set_handler('q', 'jsonb_typeof'); }
step handler2   { SELECT jobq.set_handler('q', 'jsonb_pretty', name => 'purge'); }
step schedule2  { SELECT jobq.schedule('purge', '@yearly', 'q') > now() AS scheduled; }
step verify     { SELECT * FROM jobq.verify(); }

permutation default1 same2 commit1 verify
permutation default1 other2 commit1 verify
permutation handler1 schedule2 commit1 verify
permutation schedule1 handler2 commit1 verify
