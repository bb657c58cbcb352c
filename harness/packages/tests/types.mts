// Compiles only if the installed package has precise types.
import { type Ferret, FerretError, withFerret } from 'ferret-chaos';

export const urls: string[] = await withFerret((ferret: Ferret) => ferret.urls, { timeoutMs: 1 });
export const error: Error = new FerretError('failed');
// @ts-expect-error A step is an object.
await withFerret((ferret) => ferret.fault('kill'));
