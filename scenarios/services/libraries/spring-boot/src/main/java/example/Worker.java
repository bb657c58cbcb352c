package example;

import org.springframework.amqp.rabbit.annotation.RabbitListener;
import org.springframework.context.annotation.Profile;
import org.springframework.stereotype.Component;
import org.springframework.transaction.annotation.Transactional;

/** Stores the result of each job. The container acks after the commit, and requeues the job after an exception. */
@Component
@Profile("worker")
class Worker {
    private final Results results;

    Worker(Results results) {
        this.results = results;
    }

    @RabbitListener(queues = App.QUEUE)
    @Transactional
    public void work(String job) {
        // The job is the primary key, so a second delivery adds no row.
        results.save(new Result(job));
    }
}
