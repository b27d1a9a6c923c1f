SELECT jobq.enqueue('g', '{}', group_key => 'a');
