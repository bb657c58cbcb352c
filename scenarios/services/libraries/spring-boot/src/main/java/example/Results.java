package example;

import org.springframework.data.repository.CrudRepository;

interface Results extends CrudRepository<Result, String> {}
