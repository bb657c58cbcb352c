create table result (job text primary key);
