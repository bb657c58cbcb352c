package example;

import jakarta.persistence.Entity;
import jakarta.persistence.Id;

/** The record of a job that is done. */
@Entity
public class Result {
    @Id
    private String job;

    protected Result() {}

    Result(String job) {
        this.job = job;
    }
}
