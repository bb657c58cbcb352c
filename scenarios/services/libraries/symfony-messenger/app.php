<?php
// A Symfony application in one file. Usage: php app.php messenger:consume jobs | app:produce

namespace App;

use Symfony\Bundle\FrameworkBundle\Console\Application;
use Symfony\Bundle\FrameworkBundle\FrameworkBundle;
use Symfony\Component\Config\Loader\LoaderInterface;
use Symfony\Component\Console\Attribute\AsCommand;
use Symfony\Component\Console\Command\Command;
use Symfony\Component\Console\Input\InputInterface;
use Symfony\Component\Console\Output\OutputInterface;
use Symfony\Component\HttpKernel\Kernel as BaseKernel;
use Symfony\Component\Messenger\Attribute\AsMessageHandler;
use Symfony\Component\Messenger\Exception\TransportException;
use Symfony\Component\Messenger\MessageBusInterface;

// These are Debian's packages. With Composer, require vendor/autoload.php instead.
require_once 'Symfony/Bundle/FrameworkBundle/autoload.php';
require_once 'Symfony/Component/Console/autoload.php';
require_once 'Symfony/Component/Messenger/autoload.php';
require_once 'Symfony/Component/Yaml/autoload.php';

/** Each step of a job leaves a file for check.sh. */
final class Job
{
    public function __construct(public readonly string $name)
    {
    }

    public function mark(string $step): void
    {
        $file = fopen($this->path($step), 'w');
        if (!$file || !fsync($file)) {
            throw new \RuntimeException("cannot write {$this->path($step)}");
        }
        fclose($file);
    }

    public function is(string $step): bool
    {
        return file_exists($this->path($step));
    }

    private function path(string $step): string
    {
        return getenv('FERRET_DATA')."/$this->name.$step";
    }
}

#[AsMessageHandler]
final class JobHandler
{
    public function __invoke(Job $job): void
    {
        // The first attempt at job-3 fails, so that Messenger has to retry it.
        if ('job-3' === $job->name && !$job->is('failed')) {
            $job->mark('failed');
            throw new \RuntimeException("the first attempt at $job->name fails");
        }

        usleep(100_000);
        $job->mark('done');
    }
}

#[AsCommand('app:produce')]
final class ProduceCommand extends Command
{
    public function __construct(private MessageBusInterface $bus)
    {
        parent::__construct();
    }

    protected function execute(InputInterface $input, OutputInterface $output): int
    {
        foreach (range(1, 6) as $number) {
            $job = new Job("job-$number");
            while (!$job->is('sent')) {
                try {
                    $this->bus->dispatch($job);
                    $job->mark('sent');
                    usleep(200_000);
                } catch (TransportException $error) {
                    $output->writeln("$job->name failed: {$error->getMessage()}");
                    sleep(5);
                }
            }
        }

        return Command::SUCCESS;
    }
}

final class Kernel extends BaseKernel
{
    public function registerBundles(): iterable
    {
        return [new FrameworkBundle()];
    }

    public function registerContainerConfiguration(LoaderInterface $loader): void
    {
        $loader->load(__DIR__.'/config.yaml');
    }
}

(new Application(new Kernel('prod', false)))->run();
