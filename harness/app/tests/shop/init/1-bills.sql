CREATE TABLE bills (id varchar(20) PRIMARY KEY);
